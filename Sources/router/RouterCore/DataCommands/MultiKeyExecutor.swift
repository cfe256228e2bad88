// MGET, MSET, DEL and EXISTS of several keys as one atomic operation, where one group holds all the keys and they fit
// into a transaction. Unlike EXEC, they wait only for commands that name the same keys (`MultiKeyQueue`).

import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

struct MultiKeyExecutor: SessionComponent {
    struct State {
        fileprivate var queue = MultiKeyQueue()
        /// Of responses that wait for those of earlier commands.
        fileprivate var byteCount = 0
    }

    /// The `Destination.part` of the operation that carries all keys.
    private static let allKeysPart = UInt32.max - 1

    let session: ClientSession

    var isEmpty: Bool { session.multiKeyState.queue.isEmpty }
    var bufferedBytes: Int { session.multiKeyState.byteCount }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == Self.allKeysPart && !isEmpty
    }

    // MARK: Sending

    /// False: the caller has to send one operation per key.
    func execute(_ command: ParsedCommand, _ id: CommandID) throws(DatabaseError) -> Bool {
        guard id.traits.isMultiKey, command.count > 1 + id.definition.spec.keyStep,
            !session.transaction.isPlanning, router.level >= .multiKeyOperations
        else { return false }
        let isRead = id.traits.readsManyKeys
        let keys = command.keyPlaces(id).map { stableHash(command[$0]) }
        let plan = plan(command, id)
        let hasOthers =
            replies.ring.count - replies.ring.stashedCount > session.multiKeyState.queue.count
        if session.multiKeyState.queue.blocks(keys, isSnapshotRead: isRead && plan != nil)
            || plan != nil && hasOthers && router.core.mayHavePending(Set(keys), of: session.client)
        {
            session.postpone(command, .waitingForEarlier)
            return true
        }
        guard let plan else { return false }
        let slot = try collector.open(command, id, parts: keys.count).slot
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 16 * command.count)
        command.encode(into: &encoded)
        let queued = MultiKeyQueue.Command(
            slot: slot, encoded: encoded, keys: keys, isWrite: !isRead)
        session.multiKeyState.queue.append(queued)
        // Usage counts each key as a request. `submit` and `receive` count the first.
        for _ in keys.dropFirst() {
            session.charge(
                plan.route!, isWrite: !isRead, 0, Destination(session.client, slot, 0),
                isAdditionalKey: true)
        }
        session.usage.add(records: keys.count - 1)
        send(plan, for: queued)
        return true
    }

    /// Whether the command names a key of a multi-key command in flight.
    func blocks(_ command: ParsedCommand) -> Bool {
        guard !session.multiKeyState.queue.isEmpty, let id = CommandTable.find(command),
            id.definition.spec.accepts(command.count),
            // `execute` decides for these.
            !id.traits.readsManyKeys || command.count == 2,
            let places = id.definition.spec.keyPositions(in: command.count)
        else { return false }
        return session.multiKeyState.queue.blocks(
            places.map { stableHash(command[$0]) }, isSnapshotRead: false)
    }

    /// Nil when the command cannot be atomic.
    private func plan(
        _ command: ParsedCommand, _ id: CommandID, ignoring droppedTable: TableID = .none
    ) -> TransactionPlan? {
        var plan = TransactionPlan()
        var value = ByteWriter()
        let isRead = id.traits.readsManyKeys
        for place in command.keyPlaces(id) {
            guard let route = keyRoute(command[place]) else { return nil }
            if !isRead {
                value.removeAll()
                RecordUpdate(command.action(id, at: place), gone: droppedTable).encode(into: &value)
            }
            value.bytes.withUnsafeBytes {
                plan.add(
                    isRead ? .look : .updateName,
                    flags: id.traits.projection?.flags ?? .abortsOnError,
                    route: route, key: command[place], value: $0,
                    for: Destination(session.client, 0, 0))
            }
            guard plan.obstacle == nil else { return nil }
        }
        return plan
    }

    private func send(_ plan: TransactionPlan, for queued: MultiKeyQueue.Command) {
        plan.encode().withUnsafeBytes {
            sender.submit(
                queued.method == .snapshotRead ? .lookMany : .transact, [], nil, plan.route!,
                .noBytes, $0, Destination(session.client, queued.slot, Self.allKeysPart))
        }
    }

    private func retry(_ queued: MultiKeyQueue.Command, _ id: CommandID) {
        guard keyRoute(.noBytes) != nil else {
            return fail(queued, ClientSession.lacksTableOfNames)
        }
        var queued = queued
        CommandReader.read(queued.encoded) { command in
            guard reauthorization.denial(of: command) == nil else {
                return fail(queued, .permissionWithdrawn)
            }
            let plan =
                queued.method == .perKey ? nil : plan(command, id, ignoring: queued.droppedTable)
            if plan == nil { queued.method = .perKey }
            session.multiKeyState.queue.retryFirst(as: queued)
            if let plan { return send(plan, for: queued) }
            guard id.traits.readsManyKeys else { return updateEachKey(command, id, queued.slot) }
            collector.forEachDistinct(command.names, of: command, queued.slot) {
                sender.look(at: $0, id.traits.projection!, $1)
            }
        }
    }

    /// MSET or DEL as one operation per key. Precondition: there is a table of names.
    func updateEachKey(_ command: ParsedCommand, _ id: CommandID, _ slot: UInt32) {
        // Within EXEC, a table that the map lacks makes the transaction start again.
        let flags: OperationFlags =
            session.transaction.isPlanning && command.count > 3
                && router.level >= .multiKeyOperations
            ? .abortsOnError : []
        for (part, place) in command.keyPlaces(id).enumerated() {
            sender.submit(
                RecordUpdate(command.action(id, at: place)),
                keyRoute(command[place])!, command[place],
                Destination(session.client, slot, UInt32(part)), flags: flags)
        }
    }

    // MARK: Responses

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        let slot = destination.slot
        if let error = answer.databaseError {
            if let table = error.table, router.core.claimant(table) == .unknown {
                return router.ask(about: table) { [weak session] failure in
                    session?.responses.receive(destination, failure ?? error)
                }
            }
            session.multiKeyState.queue.receive(.failure(error), for: slot)
        } else if commandID(slot).traits.projection?.hasValue == true,
            // Per key, because the session estimates the size of future values from it.
            !session.admitsValue(of: answer.payload.count / Int(replies[slot].remaining))
        {
            session.multiKeyState.queue.receive(.failure(.outputBufferFull), for: slot)
        } else {
            session.multiKeyState.byteCount += answer.payload.count
            session.multiKeyState.queue.receive(.success(Bytes(answer.payload)), for: slot)
        }
        drain()
    }

    /// Handles the responses that are next in order.
    func drain() {
        guard !session.multiKeyState.queue.isEmpty, !session.multiKeyState.queue.isDraining else {
            return
        }
        session.multiKeyState.queue.isDraining = true
        defer { session.multiKeyState.queue.isDraining = false }
        while let queued = session.multiKeyState.queue.first {
            guard replies.ring.isOpen(queued.slot) else {
                // It was answered key by key.
                session.multiKeyState.queue.removeFirst()
                continue
            }
            let id = commandID(queued.slot)
            switch session.multiKeyState.queue.takeResponse() {
            case nil: return
            case .failure(let error): recover(queued, id, from: error)
            case .success(let payload):
                session.multiKeyState.byteCount -= payload.count
                if session.multiKeyState.queue.isFirstOutdated {
                    retry(queued, id)
                } else {
                    payload.withUnsafeBytes { deliver($0, to: queued) }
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
            || router.now - replies[queued.slot].opened < router.core.tuning.requestDeadline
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
        let destination = Destination(session.client, queued.slot, Self.allKeysPart)
        router.host.schedule(after: .milliseconds(20)) { [weak session] in
            session?.router.tick()
            session?.responses.receive(
                destination, DatabaseError(.staleEpoch, DatabaseError.tableIsBeingDropped.message))
        }
    }

    private func deliver(_ payload: UnsafeRawBufferPointer, to queued: MultiKeyQueue.Command) {
        guard let parts = try? OperationAnswer.found(payload).parts(),
            parts.count == replies[queued.slot].remaining
        else {
            return fail(
                queued,
                DatabaseError(
                    .malformed,
                    "protocol error: the node's response does not cover every requested key"))
        }
        session.multiKeyState.queue.removeFirst()
        for (part, answer) in parts.enumerated() {
            responses.receive(Destination(session.client, queued.slot, UInt32(part)), answer)
        }
    }

    private func fail(_ queued: MultiKeyQueue.Command, _ error: DatabaseError) {
        session.multiKeyState.queue.removeFirst()
        replies[queued.slot].remaining = 1
        responses.receive(Destination(session.client, queued.slot, 0), error)
    }
}

extension ParsedCommand {
    fileprivate func keyPlaces(_ id: CommandID) -> StrideThrough<Int> {
        id.definition.spec.keyPositions(in: count)!
    }

    fileprivate func action(_ id: CommandID, at place: Int) -> RecordUpdate.Action {
        .value(ValueUpdate(id.traits.isDelete ? .remove : .set(self[place + 1])))
    }
}
