import KVBase
import ShardCore

/// Attributes each reply of a connection to its command in `CommandStatistics`, and each error to its first word.
///
/// A command counts when it is answered, and therefore once, however often it was deferred or sent.
final class CallRecorder {
    private struct Call {
        var id = CommandID.other
        var isAdmitted = false
        var began = Instant.origin
    }

    private let router: Router
    private let connection: Connection
    private let transaction: ClientTransaction

    /// The client's latest command. A reply is attributed to it if the reply has no slot, or a slot with an internal
    /// command ID. It stays the latest while it is deferred.
    @exclusivity(unchecked) private var latest = Call()
    /// The command within EXEC that is being planned.
    @exclusivity(unchecked) private var planned = Call()
    /// Commands that were answered during planning. They count only if the transaction commits.
    @exclusivity(unchecked) private var uncommitted:
        [(id: CommandID, outcome: CommandStatistics.Outcome)] = []
    /// The first words of the error replies to the commands in `uncommitted`.
    @exclusivity(unchecked) private var uncommittedErrors: [String] = []

    init(_ connection: Connection, _ transaction: ClientTransaction) {
        (router, self.connection, self.transaction) = (connection.router, connection, transaction)
    }

    private var current: Call {
        get { transaction.isPlanning ? planned : latest }
        set { if transaction.isPlanning { planned = newValue } else { latest = newValue } }
    }

    /// Starts a call, before its command is checked. `id` is nil for input that is no known command.
    func begin(_ id: CommandID?) { current = Call(id: id ?? .other, began: router.now) }

    /// Records that the current command has passed its checks, so that a later error counts as a failure instead of a
    /// rejection.
    func admit() { current.isAdmitted = true }

    /// Counts the reply to the current command, for a command that has no reply slot under its own ID. A QUEUED reply
    /// is not counted.
    func didReply(isError: Bool) {
        let call = current
        if call.isAdmitted {
            record(call.id, isError ? .failed : .succeeded, since: call.began)
        } else if isError {
            // The only other reply before admission is QUEUED.
            record(call.id, .rejected, since: call.began)
        }
    }

    func didFinish(_ id: CommandID, opened: Instant, isError: Bool) {
        switch id {
        case .other: didReply(isError: isError)
        // Unless a lookup fails, its command runs again.
        case .scriptLookup: if isError { didReply(isError: true) }
        default: record(id, isError ? .failed : .succeeded, since: opened)
        }
    }

    func didWriteError(_ word: String) {
        if transaction.isPlanning {
            uncommittedErrors.append(word)
        } else {
            router.errorStatistics.record(word)
        }
    }

    func transactionDidCommit() {
        for word in uncommittedErrors { router.errorStatistics.record(word) }
        for (id, outcome) in uncommitted {
            router.commandStatistics.record(id, outcome, took: .zero)
        }
        reset()
    }

    /// Discards the statistics of a transaction that has not committed.
    func reset() {
        uncommitted = []
        uncommittedErrors = []
    }

    /// Logs a slow command, and keeps it for SLOWLOG.
    func recordSlow(
        _ operation: OperationClass, _ result: CommandResult, _ slot: ReplyRing.Slot,
        at destination: Destination, about subject: SlowLog.Subject?
    ) {
        let map = router.core.map
        let id = CommandID(rawValue: slot.kind)
        var entry = SlowLog.Entry(
            endedAt: router.host.wallClock / 1_000_000, took: router.now - slot.opened,
            command: id.definition.canonicalName, operation: operation,
            result: result, bytes: slot.answeredBytes, address: connection.address.description,
            clientName: Bytes(connection.profile.shortName), user: connection.userName)
        let slow = router.core.slowOperation(of: destination)
        let table = map.tables[slow?.table ?? slot.table]?.name ?? ""
        entry.table = table == Table.keyspace ? "" : table
        // A routed key begins with the two bytes of its virtual range.
        entry.key = Bytes(router.answeredKey.dropFirst(2).prefix(RequestRouter.keyBytesMax))
        if let slow {
            entry.key = slow.key
            entry.stays = slow.stays.map {
                SlowLog.Entry.Stay(
                    node: $0.node == .none ? "" : map.nodes[$0.node]?.name ?? "\($0.node)",
                    took: $0.took, reason: $0.reason)
            }
        }
        if let subject {
            entry.key = Bytes((subject.key ?? []).prefix(RequestRouter.keyBytesMax))
            entry.script = String(decoding: subject.scriptDigest ?? [], as: UTF8.self)
        }
        if let (node, submitted) = router.answering {
            entry.node = map.nodes[node]?.name ?? "\(node)"
            entry.queued = submitted - slot.opened
            entry.upstream = router.now - submitted
        }
        if router.receivesCosts, map.tables[slot.table]?.quorum == nil {
            // The shards of a scan execute in parallel.
            entry.executed = min(.microseconds(UInt64(slot.executedMicros)), entry.took)
        }
        if router.settings.redactsKeys, !entry.key.isEmpty { entry.key = Bytes("(redacted)".utf8) }
        router.statistics.countSlow(operation)
        router.slowLog.add(entry)
        router.host.log(.slowRequest(entry))
    }

    private func record(_ id: CommandID, _ outcome: CommandStatistics.Outcome, since: Instant) {
        if transaction.isPlanning {
            uncommitted.append((id, outcome))
        } else {
            router.commandStatistics.record(id, outcome, took: router.now - since)
        }
    }
}
