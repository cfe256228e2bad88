// MGET, MSET, DEL and EXISTS of several keys as one atomic operation, where one group holds all the keys and they fit
// into a transaction. Unlike EXEC, they wait only for commands that name the same keys (`MultiKeyQueue`).

import KVBase
import RESP
import RouterCore
import ShardCore
import ValueCore

extension ClientSession {
    /// The `Destination.part` of the operation that carries all keys.
    static let allKeysPart = UInt32.max - 1

    // MARK: Sending

    /// False: the caller has to send one operation per key.
    func executeAtomically(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard command.count > (id == .mset ? 3 : 2), !transaction.isPlanning, router.level >= .sixth
        else { return false }
        let isRead = id.readsManyKeys
        let keys = command.keyPlaces(id).map { stableHash(command[$0]) }
        let plan = plan(command, id)
        let hasOthers = ring.count - ring.stashedCount > kept.multiKey.count
        if kept.multiKey.blocks(keys, isSnapshotRead: isRead && plan != nil)
            || plan != nil && hasOthers && router.core.mayHavePending(Set(keys), of: client)
        {
            postpone(command, .waitingForEarlier)
            return true
        }
        guard let plan else { return false }
        let slot = openSlot(id, parts: keys.count)
        if id.answersEach { collections[slot] = PartCollection(parts: keys.count) }
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 16 * command.count)
        command.encode(into: &encoded)
        let queued = MultiKeyQueue.Command(
            slot: slot, encoded: encoded, keys: keys, isWrite: !isRead)
        kept.multiKey.append(queued)
        // Usage counts each key as a request. `submit` and `receive` count the first.
        for _ in keys.dropFirst() {
            charge(
                plan.route!, isWrite: !isRead, 0, Destination(client, slot, 0),
                isAdditionalKey: true)
        }
        usage.add(records: keys.count - 1)
        send(plan, for: queued)
        return true
    }

    /// Whether the command names a key of a multi-key command in flight.
    func overtakesMultiKey(_ command: ParsedCommand) -> Bool {
        guard !kept.multiKey.isEmpty, let spec = CommandTable.find(command),
            spec.accepts(command.count),
            // `executeAtomically` decides for these.
            !spec.id.readsManyKeys || command.count == 2,
            let places = spec.keyPositions(in: command.count)
        else { return false }
        return kept.multiKey.blocks(places.map { stableHash(command[$0]) }, isSnapshotRead: false)
    }

    /// Nil when the command cannot be atomic.
    private func plan(
        _ command: ParsedCommand, _ id: CommandID, ignoring droppedTable: TableID = .none
    ) -> TransactionPlan? {
        var plan = TransactionPlan()
        var value = ByteWriter()
        let isRead = id.readsManyKeys
        for place in command.keyPlaces(id) {
            guard let route = router.core.map.route(ofName: command[place]) else { return nil }
            if !isRead {
                value.removeAll()
                RecordUpdate(command.action(id, at: place), gone: droppedTable).encode(into: &value)
            }
            value.bytes.withUnsafeBytes {
                plan.add(
                    isRead ? .look : .updateName, flags: isRead ? id.lookFlags : .abortsOnError,
                    route: route, key: command[place], value: $0, for: Destination(client, 0, 0))
            }
            guard plan.obstacle == nil else { return nil }
        }
        return plan
    }

    private func send(_ plan: TransactionPlan, for queued: MultiKeyQueue.Command) {
        plan.encode().withUnsafeBytes {
            submit(
                queued.method == .snapshotRead ? .lookMany : .transact, [], nil, plan.route!,
                Self.nothing, $0, Destination(client, queued.slot, Self.allKeysPart))
        }
    }

    private func retry(_ queued: MultiKeyQueue.Command, _ id: CommandID) {
        guard router.core.map.route(ofName: Self.nothing) != nil else {
            return fail(queued, Self.lacksTableOfNames)
        }
        var queued = queued
        CommandReader.read(queued.encoded) { command in
            let plan =
                queued.method == .perKey ? nil : plan(command, id, ignoring: queued.droppedTable)
            if plan == nil { queued.method = .perKey }
            kept.multiKey.retryFirst(as: queued)
            if let plan { return send(plan, for: queued) }
            guard id.readsManyKeys else { return updateEachKey(command, id, queued.slot) }
            forEachDistinct(command.names, of: command, queued.slot) {
                look(at: $0, id.lookFlags, $1)
            }
        }
    }

    /// MSET or DEL as one operation per key. Precondition: there is a table of names.
    func updateEachKey(_ command: ParsedCommand, _ id: CommandID, _ slot: UInt32) {
        // Within EXEC, a table that the map lacks makes the transaction start again.
        let flags: OperationFlags =
            transaction.isPlanning && command.count > 3 && router.level >= .sixth
            ? .abortsOnError : []
        for (part, place) in command.keyPlaces(id).enumerated() {
            submit(
                RecordUpdate(command.action(id, at: place)),
                router.core.map.route(ofName: command[place])!, command[place],
                Destination(client, slot, UInt32(part)), flags: flags)
        }
    }

    // MARK: Responses

    func multiKeyDidAnswer(_ destination: Destination, _ answer: OperationAnswer) {
        let slot = destination.slot
        if let error = answer.databaseError {
            if let table = error.table, router.core.claimant(table) == .unknown {
                return router.ask(about: table) { [weak self] failure in
                    self?.answer(destination, failure ?? error)
                }
            }
            kept.multiKey.receive(.failure(error), for: slot)
        } else if replies[slot].kind == CommandID.mget.rawValue,
            // Per key, because the session estimates the size of future values from it.
            !admitsValue(of: answer.payload.count / Int(replies[slot].remaining))
        {
            kept.multiKey.receive(.failure(Self.leavesUnread), for: slot)
        } else {
            collectedBytes += answer.payload.count
            kept.multiKey.receive(.success(Bytes(answer.payload)), for: slot)
        }
        drainMultiKey()
    }

    /// Handles the responses that are next in order.
    func drainMultiKey() {
        guard !kept.multiKey.isEmpty, !kept.multiKey.isDraining else { return }
        kept.multiKey.isDraining = true
        defer { kept.multiKey.isDraining = false }
        while let queued = kept.multiKey.first {
            guard ring.isOpen(queued.slot) else {
                // It was answered key by key.
                kept.multiKey.removeFirst()
                continue
            }
            let id = CommandID(rawValue: replies[queued.slot].kind)!
            switch kept.multiKey.takeResponse() {
            case nil: return
            case .failure(let error): recover(queued, id, from: error)
            case .success(let payload):
                collectedBytes -= payload.count
                if kept.multiKey.isFirstOutdated {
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
        case .unknownOutcome where id.readsManyKeys:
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
        let destination = Destination(client, queued.slot, Self.allKeysPart)
        router.host.schedule(after: .milliseconds(20)) { [weak self] in
            self?.router.tick()
            self?.answer(destination, DatabaseError(.staleEpoch, Self.nameIsNotFree.message))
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
        kept.multiKey.removeFirst()
        for (part, answer) in parts.enumerated() {
            self.answer(Destination(client, queued.slot, UInt32(part)), answer)
        }
    }

    private func fail(_ queued: MultiKeyQueue.Command, _ error: DatabaseError) {
        kept.multiKey.removeFirst()
        replies[queued.slot].remaining = 1
        answer(Destination(client, queued.slot, 0), error)
    }
}

extension ParsedCommand {
    /// The positions of the keys of MSET, or of a command that has only keys.
    func keyPlaces(_ id: CommandID) -> StrideTo<Int> {
        stride(from: 1, to: count, by: id == .mset ? 2 : 1)
    }

    fileprivate func action(_ id: CommandID, at place: Int) -> RecordUpdate.Action {
        .value(ValueUpdate(id == .mset ? .set(self[place + 1]) : .remove))
    }
}

extension CommandID {
    fileprivate var lookFlags: OperationFlags { self == .mget ? [] : .withoutValue }
}
