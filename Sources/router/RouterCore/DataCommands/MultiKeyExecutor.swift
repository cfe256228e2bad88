import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// Sends MGET, MSET, DEL and EXISTS of several keys as one atomic operation, where one group holds all the keys and
/// they fit into a transaction. Unlike EXEC, they wait only for commands that name the same keys (`MultiKeyQueue`).
///
/// In a sharded database, a command across hash slots gets such an operation for each slot with several of its keys.
final class MultiKeyExecutor {
    /// The `Destination.part` of the operation that carries all keys.
    private static let allKeysPart = UInt32.max - 1
    /// The values of `Destination.part` for pieces, the operations that each carry a command's keys of one hash slot. A
    /// piece's value is the start of this range plus the index of its first key.
    private static let pieceParts: Range<UInt32> = 1 << 30..<1 << 31

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let sender: OperationSender
    private let collector: ReplyCollector

    @exclusivity(unchecked) private var queue = MultiKeyQueue()
    /// The total bytes of the buffered responses, which wait until those of earlier commands are handled.
    @exclusivity(unchecked) private var byteCount = 0 {
        didSet { pipeline.collectedBytes += byteCount - oldValue }
    }

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ usage: UsageRecorder, _ sender: OperationSender,
        _ collector: ReplyCollector
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        (self.pipeline, self.usage, self.sender) = (pipeline, usage, sender)
        self.collector = collector
    }

    var isEmpty: Bool { queue.isEmpty }

    func isWaiting(for destination: Destination) -> Bool {
        !isEmpty
            && (destination.part == Self.allKeysPart
                || queue.pieces[Self.id(of: destination)] != nil)
    }

    private static func id(of destination: Destination) -> MultiKeyQueue.ID {
        let isPiece = pieceParts.contains(destination.part)
        return .init(
            slot: destination.slot,
            piece: isPiece ? Int(destination.part - pieceParts.lowerBound) : nil)
    }

    /// The destination of the operation that carries all keys of a queued command.
    private func destination(of queued: MultiKeyQueue.Command) -> Destination {
        pipeline.destination(
            queued.slot,
            queued.id.piece.map { Self.pieceParts.lowerBound + UInt32($0) } ?? Self.allKeysPart)
    }

    /// The destination of the result for the queued command's key at `index`.
    private func destination(of queued: MultiKeyQueue.Command, key index: Int) -> Destination {
        pipeline.destination(queued.slot, UInt32(queued.parts?[index] ?? index))
    }

    // MARK: Sending

    /// Sends or defers a command on several keys. Returns false if the caller must send one operation per key.
    func execute(_ command: ParsedCommand, _ id: CommandID) throws(DatabaseError) -> Bool {
        guard id.traits.isMultiKey, command.count > 1 + id.definition.spec.keyStep,
            !transaction.isPlanning
        else { return false }
        let isRead = id.traits.readsManyKeys
        let keys = command.keyPositions(id).map { stableHash(command[$0]) }
        if keyspace.isSharded {
            let slots = SlotGroups(command.keyPositions(id).map { HashSlot.of(command[$0]) })
            // Keys in slots of their own are atomic however they are sent.
            if slots.count > 1, !slots.shared.isEmpty {
                try execute(command, id, keys: keys, by: slots)
                return true
            }
        }
        let plan = plan(command, id)
        if queue.blocks(keys, isSnapshotRead: isRead && plan != nil)
            || plan != nil && mayHavePending(keys)
        {
            pipeline.postpone(command, .waitingForEarlier)
            return true
        }
        guard let plan else { return false }
        let slot = try collector.open(command, id, parts: keys.count).slot
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 16 * command.count)
        command.encode(into: &encoded)
        let queued = MultiKeyQueue.Command(
            slot: slot, encoded: encoded, keys: keys, isWrite: !isRead)
        start(queued, plan)
        return true
    }

    /// Sends or defers a command whose keys are in several hash slots: one atomic operation for each slot with several
    /// of its keys, and a plain operation for each other key. `keys` are the hashes of its keys.
    private func execute(
        _ command: ParsedCommand, _ id: CommandID, keys: [UInt64], by slots: SlotGroups
    )
        throws(DatabaseError)
    {
        guard !queue.blocks(keys, isSnapshotRead: false),
            !mayHavePending(slots.shared.joined().map { keys[$0] })
        else { return pipeline.postpone(command, .waitingForEarlier) }
        let slot = try collector.open(command, id, parts: keys.count).slot
        // A read that fails for its size is answered at once.
        for parts in slots.shared where pipeline.replies.ring.isOpen(slot) {
            let piece = MultiKeyQueue.Command(
                slot: slot, parts: parts, encoded: command.encoded(keys: parts, id),
                keys: parts.map { keys[$0] }, isWrite: !id.traits.readsManyKeys)
            CommandReader.read(piece.encoded) { command in
                guard let plan = plan(command, id) else {
                    return sendEachKey(of: piece, command, id)
                }
                start(piece, plan)
            }
        }
        for part in slots.alone where pipeline.replies.ring.isOpen(slot) {
            send(key: part, of: command, id, pipeline.destination(slot, UInt32(part)))
        }
    }

    /// Whether an earlier operation on a single key may be pending on a key with one of these hashes.
    private func mayHavePending(_ keys: [UInt64]) -> Bool {
        pipeline.replies.ring.count - pipeline.replies.ring.stashedCount > queue.wholeCount
            && router.core.mayHavePending(Set(keys), of: pipeline.client)
    }

    private func start(_ queued: MultiKeyQueue.Command, _ plan: TransactionPlan) {
        queue.append(queued)
        // Usage counts each key as a request. `submit` and `receive` count the first.
        for _ in 1..<queued.keyCount {
            usage.charge(
                plan.route!, isWrite: queued.method != .snapshotRead, 0,
                pipeline.destination(queued.slot, 0), isAdditionalKey: true)
        }
        usage.addRecords(queued.keyCount - 1)
        send(plan, for: queued)
    }

    /// Sends one operation per key for `piece`, a command's keys of one hash slot, when they cannot run as one atomic
    /// operation. `command` has only those keys.
    private func sendEachKey(
        of piece: MultiKeyQueue.Command, _ command: ParsedCommand, _ id: CommandID
    ) {
        let parts = piece.parts!
        let indexes =
            id.traits.needsCollection
            ? collector.distinct(parts, of: piece.slot) { command.bytes(1 + $0) }
            : Array(parts.indices)
        for index in indexes where pipeline.replies.ring.isOpen(piece.slot) {
            send(key: index, of: command, id, destination(of: piece, key: index))
        }
    }

    /// Sends the read or write of the command's key at `index`, counting keys from 0, as its own operation.
    /// Precondition: the cluster map has the table of the selected database.
    private func send(
        key index: Int, of command: ParsedCommand, _ id: CommandID, _ destination: Destination
    ) {
        let position = 1 + index * id.definition.spec.keyStep
        let (key, route) = (command[position], keyspace.keyRoute(command[position])!)
        if id.traits.readsManyKeys {
            sender.look(at: key, route, id.traits.projection!, destination)
        } else {
            sender.submit(RecordUpdate(command.action(id, at: position)), route, key, destination)
        }
    }

    /// Whether the command must wait, because it names a key of a multi-key command in flight. Always false for a read
    /// of several keys, for which `execute` decides.
    func blocks(_ command: ParsedCommand) -> Bool {
        guard !queue.isEmpty, let id = CommandTable.find(command),
            id.definition.spec.accepts(command.count),
            // `execute` decides for these.
            !id.traits.readsManyKeys || command.count == 2,
            let positions = id.definition.spec.keyPositions(in: command.count)
        else { return false }
        return queue.blocks(
            positions.map { stableHash(command[$0]) }, isSnapshotRead: false)
    }

    /// Builds the transaction for the command, with one operation per key; nil if they cannot run as one atomic
    /// operation. Writes ignore a record by which `droppedTable` may still reserve a key as its name.
    private func plan(
        _ command: ParsedCommand, _ id: CommandID, ignoring droppedTable: TableID = .none
    ) -> TransactionPlan? {
        var plan = TransactionPlan()
        var value = ByteWriter()
        let isRead = id.traits.readsManyKeys
        for position in command.keyPositions(id) {
            guard let route = keyspace.keyRoute(command[position]) else { return nil }
            if !isRead {
                value.removeAll()
                RecordUpdate(command.action(id, at: position), gone: droppedTable).encode(
                    into: &value)
            }
            value.bytes.withUnsafeBytes {
                plan.add(
                    isRead ? .readRecord : .updateKey,
                    flags: id.traits.projection?.flags ?? .abortsOnError,
                    route: route, key: command[position], value: $0,
                    for: pipeline.destination(0, 0))
            }
            guard plan.obstacle == nil else { return nil }
        }
        return plan
    }

    private func send(_ plan: TransactionPlan, for queued: MultiKeyQueue.Command) {
        plan.encode().withUnsafeBytes {
            sender.submit(
                queued.method == .snapshotRead ? .readRecords : .transact, [], nil, plan.route!,
                .noBytes, $0, destination(of: queued))
        }
    }

    private func retry(_ queued: MultiKeyQueue.Command, _ id: CommandID) {
        guard keyspace.keyRoute(.noBytes) != nil else { return fail(queued, .keyspaceMissing) }
        var queued = queued
        CommandReader.read(queued.encoded) { command in
            guard connection.currentDenial(of: command) == nil else {
                return fail(queued, .permissionWithdrawn)
            }
            let plan =
                queued.method == .perKey ? nil : plan(command, id, ignoring: queued.droppedTable)
            if plan == nil, queued.parts != nil {
                // The later pieces of its command must not wait for it. No queued command shares its keys, and
                // `RequestRouter` orders it with those to come.
                queue.removeFirst()
                return sendEachKey(of: queued, command, id)
            }
            if plan == nil { queued.method = .perKey }
            queue.retryFirst(as: queued)
            if let plan { return send(plan, for: queued) }
            guard id.traits.readsManyKeys else { return updateEachKey(command, id, queued.slot) }
            collector.forEachDistinct(command.names, of: command, queued.slot) {
                sender.look(at: $0, id.traits.projection!, $1)
            }
        }
    }

    /// Sends MSET or DEL as one operation per key. Precondition: the map has the table of the selected database.
    func updateEachKey(_ command: ParsedCommand, _ id: CommandID, _ slot: UInt32) {
        // Within EXEC, a table that the map lacks makes the transaction start again.
        let flags: OperationFlags =
            transaction.isPlanning && command.count > 3
            ? .abortsOnError : []
        for (part, position) in command.keyPositions(id).enumerated() {
            sender.submit(
                RecordUpdate(command.action(id, at: position)),
                keyspace.keyRoute(command[position])!, command[position],
                pipeline.destination(slot, UInt32(part)), flags: flags)
        }
    }

    // MARK: Responses

    func receive(
        _ destination: Destination, _ response: OperationResponse,
        to receiver: some ResponseReceiver
    ) {
        let (slot, queued) = (destination.slot, Self.id(of: destination))
        let keyCount = queue.pieces[queued] ?? Int(pipeline.replies[slot].remaining)
        if let error = response.databaseError {
            if let table = error.table, router.core.claimant(table) == .unknown {
                return router.ask(about: table) { [weak self] failure in
                    self?.pipeline.respond(destination, failure ?? error)
                }
            }
            queue.receive(.failure(error), for: queued)
        } else if pipeline.commandID(slot).traits.projection?.hasValue == true,
            // Per key, because the session estimates the size of future values from it.
            !pipeline.admitsValue(of: response.payload.count / keyCount)
        {
            queue.receive(.failure(.outputBufferFull), for: queued)
        } else {
            byteCount += response.payload.count
            queue.receive(.success(Bytes(response.payload)), for: queued)
        }
        drain(to: receiver)
    }

    /// Handles the responses that are next in order, and passes the result for each key to `receiver`.
    func drain(to receiver: some ResponseReceiver) {
        guard !queue.isEmpty, !queue.isDraining else { return }
        queue.isDraining = true
        defer { queue.isDraining = false }
        while let queued = queue.first {
            guard pipeline.replies.ring.isOpen(queued.slot) else {
                // It was answered key by key, or it is a piece of a read that has failed for its size.
                if case .success(let payload) = queue.takeResponse() { byteCount -= payload.count }
                queue.removeFirst()
                continue
            }
            let id = pipeline.commandID(queued.slot)
            switch queue.takeResponse() {
            case nil: return
            case .failure(let error): recover(queued, id, from: error)
            case .success(let payload):
                byteCount -= payload.count
                if queue.isFirstOutdated {
                    retry(queued, id)
                } else {
                    payload.withUnsafeBytes { deliver($0, of: queued, to: receiver) }
                }
            }
        }
    }

    private func recover(
        _ queued: MultiKeyQueue.Command, _ id: CommandID, from error: DatabaseError
    ) {
        var queued = queued
        // Time spent behind the retries of earlier commands does not cost a command its first retry.
        let hasTime =
            !queued.isRetried
            || router.now - pipeline.replies[queued.slot].opened
                < router.core.tuning.requestDeadline
        switch error.code {
        case .staleEpoch where hasTime: break
        case .refused where queued.method == .snapshotRead: queued.method = .transaction
        case .tooLarge: queued.method = .perKey
        case .unknownOutcome where id.traits.readsManyKeys:
            guard hasTime else {
                return fail(
                    queued,
                    DatabaseError(.unavailable, "the read did not complete in time; try again"))
            }
        case .isTable where hasTime:
            guard let table = error.table, router.core.claimant(table) == .gone else {
                return fail(queued, error)
            }
            // An update can ignore one claim only. The controller is about to release the others.
            guard queued.droppedTable == .none else { return retryLater(queued) }
            queued.droppedTable = table
        default: return fail(queued, error)
        }
        retry(queued, id)
    }

    private func retryLater(_ queued: MultiKeyQueue.Command) {
        let destination = destination(of: queued)
        router.host.schedule(after: .milliseconds(20)) { [weak self] in
            self?.router.tick()
            self?.pipeline.respond(
                destination, DatabaseError(.staleEpoch, DatabaseError.tableIsBeingDropped.message))
        }
    }

    private func deliver(
        _ payload: UnsafeRawBufferPointer, of queued: MultiKeyQueue.Command,
        to receiver: some ResponseReceiver
    ) {
        guard let parts = try? OperationResponse.found(payload).parts(),
            parts.count == queued.keyCount
        else {
            return fail(
                queued,
                DatabaseError(
                    .malformed,
                    "protocol error: the node's response does not cover every requested key"))
        }
        queue.removeFirst()
        for (part, response) in parts.enumerated() {
            receiver.receive(destination(of: queued, key: part), response)
        }
    }

    private func fail(_ queued: MultiKeyQueue.Command, _ error: DatabaseError) {
        queue.removeFirst()
        pipeline.replies[queued.slot].remaining -= UInt32(queued.keyCount - 1)
        pipeline.respond(destination(of: queued, key: 0), error)
    }
}

extension ParsedCommand {
    fileprivate func keyPositions(_ id: CommandID) -> StrideThrough<Int> {
        id.definition.spec.keyPositions(in: count)!
    }

    /// Encodes the command with only the keys at these indexes, and their values.
    fileprivate func encoded(keys indexes: [Int], _ id: CommandID) -> Bytes {
        let step = id.definition.spec.keyStep
        var bytes: Bytes = []
        CommandEncoder.appendHeader(1 + indexes.count * step, to: &bytes)
        CommandEncoder.append(argument: self[0], to: &bytes)
        for index in indexes {
            for offset in 1...step {
                CommandEncoder.append(argument: self[index * step + offset], to: &bytes)
            }
        }
        return bytes
    }

    fileprivate func action(_ id: CommandID, at position: Int) -> RecordUpdate.Action {
        .value(ValueUpdate(id.traits.isDelete ? .remove : .set(self[position + 1])))
    }
}
