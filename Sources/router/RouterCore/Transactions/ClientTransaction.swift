import KVBase
import LeaderCommands
import RESP
import ShardCore

/// The WATCH, MULTI and EXEC state of one connection.
///
/// Commands are queued, then planned, then sent as one request. EXEC may plan and send several times.
final class ClientTransaction {
    /// The most commands in a transaction that runs as a program. It bounds the reply slots of EXEC, and the time for which
    /// it holds the router's event loop.
    static let commandsMax = 1 << 18

    /// True from MULTI until EXEC has its result.
    @exclusivity(unchecked) private(set) var isOpen = false
    /// The encoded commands that are checked before EXEC runs. The first `headByteCount` bytes are the commands that
    /// were queued first. The rest are copies of the commands that represent `overflow` in those checks.
    @exclusivity(unchecked) private(set) var commands: Bytes = []
    @exclusivity(unchecked) private(set) var headByteCount = 0
    @exclusivity(unchecked) private(set) var overflow = TransactionOverflow()
    @exclusivity(unchecked) private(set) var count = 0
    /// Whether a command after MULTI was refused, which makes EXEC fail.
    @exclusivity(unchecked) private(set) var isRefused = false
    /// Whether the transaction is too large for a `TransactionPlan`, so that EXEC tries to run it as a program.
    @exclusivity(unchecked) var exceedsPlan = false
    /// Why the transaction failed as a program that could give hashes pages, so that EXEC now keeps them inline.
    @exclusivity(unchecked) var evaluationFailure: DatabaseError?
    /// The plan under construction while EXEC runs the queued commands; nil at other times.
    @exclusivity(unchecked) private var draft: TransactionPlan?
    /// The operations of the last plan, which say where their responses belong.
    @exclusivity(unchecked) private(set) var steps: [TransactionPlan.Step] = []
    @exclusivity(unchecked) var charges = TransactionCharges()
    @exclusivity(unchecked) private(set) var watched: [WatchedKey] = []
    @exclusivity(unchecked) private var failedWatches = FailedWatches()

    /// The size of the queued commands and watched keys, which counts against the router's input budget.
    var bufferedBytes: Int {
        watched.reduce(commands.count + overflow.byteCount) {
            $0 + $1.name.count + MemoryLayout<WatchedKey>.stride
        }
    }

    /// Ends the transaction and all watches.
    func reset() {
        invariant(!isPlanning)
        (isOpen, commands, count, isRefused, evaluationFailure) = (false, [], 0, false, nil)
        (steps, charges) = ([], TransactionCharges())
        (watched, failedWatches, exceedsPlan) = ([], FailedWatches(), false)
        (headByteCount, overflow) = (0, TransactionOverflow())
    }

    // MARK: Queueing

    var isQueueing: Bool { isOpen && !isPlanning }

    func begin() {
        invariant(!isOpen && count == 0)
        isOpen = true
    }

    /// Queues a command, or throws if the transaction would be too large. A refused transaction discards the command.
    func append(
        _ command: ParsedCommand, namesTable: @autoclosure () -> Bool = false
    ) throws(DatabaseError) {
        invariant(isOpen && !isPlanning)
        if isRefused { return }
        let byteCount = headByteCount + overflow.byteCount + command.byteCount
        if count >= Limits.atomicOperationsMax || byteCount > Limits.atomicBytesMax {
            guard count < Self.commandsMax, byteCount <= TransferSize.bytesMax else {
                throw .tooManyQueuedCommands
            }
            exceedsPlan = true
        }
        count += 1
        if overflow.isEmpty, count <= TransactionOverflow.headCommandsMax,
            byteCount <= Limits.programBytesMax
        {
            command.encode(into: &commands)
            headByteCount = commands.count
        } else if overflow.append(command, CommandTable.find(command)!, namesTable: namesTable()) {
            command.encode(into: &commands)
        }
    }

    /// Makes EXEC fail, because a command was refused. It has no effect outside a transaction.
    func refuse() {
        isRefused = isOpen
        (commands, headByteCount, overflow) = ([], 0, TransactionOverflow())
    }

    // MARK: Watching

    var hasFailedWatch: Bool { failedWatches.abortsTransaction }

    /// Tracks the keys of failed WATCH commands. Call for each command before any check.
    func observe(_ command: ParsedCommand) { failedWatches.observe(command, isQueued: isOpen) }

    /// Returns whether the keys of this WATCH, together with the keys already watched, fit a transaction's limits on
    /// operations and bytes.
    func canWatch(_ command: ParsedCommand) -> Bool {
        watched.count + command.names.count <= Limits.atomicOperationsMax
            && watched.reduce(command.byteCount) { $0 + $1.name.count } <= Limits.atomicBytesMax
    }

    /// Appends the keys of a WATCH to `watched`, and returns the index of the first new key.
    func beginWatch(_ command: ParsedCommand, in database: DatabaseID) -> Int {
        invariant(!isOpen)
        defer {
            watched += command.names.map { WatchedKey(name: command.bytes($0), database: database) }
        }
        return watched.count
    }

    func recordWatch(_ index: Int, _ sequencer: Sequencer) { watched[index].sequencer = sequencer }

    /// Ends the WATCH whose keys start at `index` in `watched`. If the WATCH failed, its keys are removed from
    /// `watched`, and only `failedWatches` tracks them.
    func endWatch(from index: Int, succeeded: Bool) {
        guard succeeded else { return watched.removeSubrange(index...) }
        for key in watched[index...] { failedWatches.confirm(key.name) }
    }

    // MARK: Planning

    var isPlanning: Bool { if case .some = draft { true } else { false } }

    /// A plan that checks the watched keys; nil if the map has no route for them.
    func watchPlan(in map: ClusterMap) -> TransactionPlan? {
        var plan = TransactionPlan()
        for key in watched {
            guard let route = key.name.withUnsafeBytes({ map.route(ofName: $0, in: key.database) })
            else {
                return nil
            }
            key.name.withUnsafeBytes { plan.watch($0, at: route, key.sequencer) }
        }
        return plan
    }

    /// Starts to collect the commands' operations in `plan`.
    func beginPlan(_ plan: TransactionPlan) {
        invariant(isOpen && !isRefused && !isPlanning)
        charges.beginPlan()
        draft = plan
    }

    /// Adds an operation to the plan. If `isCharged`, which means that the cluster has quotas, it also adds the
    /// operation to `charges`.
    func plan(
        _ code: OperationCode, flags: OperationFlags, expected: Sequencer?,
        route: ClusterMap.Route, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer,
        for destination: Destination, isCharged: Bool
    ) {
        if isCharged { charges.add(bytes: key.count + value.count, table: route.table) }
        draft!.add(
            code, flags: flags, expected: expected, route: route, key: key, value: value,
            for: destination)
    }

    /// Interrupts planning at the end of a turn, and returns the unfinished plan, to be passed to `resumePlan`.
    func suspendPlan() -> TransactionPlan { draft.take()! }

    func resumePlan(_ plan: TransactionPlan) { draft = plan }

    func cancelPlan() { draft = nil }

    /// Ends planning and returns the plan; nil if it was cancelled.
    func endPlan() -> TransactionPlan? {
        steps = draft?.steps ?? []
        return draft.take()
    }
}

struct WatchedKey {
    /// A sequencer that no record has, so a watch on it always fails.
    static let neverMatches = Sequencer(time: .max, counter: 0, node: .none)

    var name: Bytes
    var database: DatabaseID
    /// The sequencer that WATCH read. For a missing key it is `.zero`, or a token by which the node detects later
    /// changes.
    var sequencer = Sequencer.zero
}
