// Operations that read keys and then write on the condition that those are unchanged: a copy, a move, or a put of absent
// keys. They run alone on their connection, and start over after a conflict.

import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

private struct Exchange {
    enum Goal {
        case copy(CopyRequest)
        case putIfAbsent(PutRequest)
    }

    let goal: Goal
    let format: ReplyFormat
    let slot: UInt32
    /// Of the keys that were read; `.zero` for a missing one.
    var sequencers: [Sequencer]
    var pendingReads: Int
    /// The response for the first key.
    var source: Bytes = []
}

struct ExchangeExecutor: SessionComponent {
    struct State {
        fileprivate var running: Exchange?
    }

    /// Values of `Destination.part`. Lower ones are reads of keys, and none may be `ProgramSender.part`.
    private static let writePart = UInt32.max
    private static let confirmationPart = UInt32.max - 1

    let session: ClientSession

    func reset() { session.exchangeState.running = nil }

    /// A copy reads only the source, so its keys may be in different groups or databases.
    func copy(_ request: CopyRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let target = request.database ?? session.database
        if target != session.database {
            guard try databases.areAvailable(for: command) else { return }
            guard router.core.map.table(of: target) != nil else {
                return session.awaitTable(command, target.encodedTableName)
            }
        } else if request.database != nil, compareBytes(command[1], command[2]) == 0 {
            throw .sameObject
        }
        try begin(.copy(request), reading: request.removesSource ? [1, 2] : [1], command, id)
    }

    func putIfAbsent(_ request: PutRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        try begin(.putIfAbsent(request), reading: Array(request.positions), command, id)
    }

    private func begin(
        _ goal: Exchange.Goal, reading positions: [Int], _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard keyRoute(command[1]) != nil else { return createNames(command) }
        let format = try id.definition.reply.bound(to: command)
        session.postpone(command, .working)
        let slot = session.openSlot(id)
        session.exchangeState.running = Exchange(
            goal: goal, format: format, slot: slot, sequencers: positions.map { _ in .zero },
            pendingReads: positions.count)
        // A read that fails at once ends the command.
        for (part, position) in positions.enumerated() where replies.ring.isOpen(slot) {
            let projection: Projection =
                if part == 0, case .copy = goal { .content } else { .metadata }
            sender.look(
                at: command[position], projection, Destination(session.client, slot, UInt32(part)))
        }
    }

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        do throws(DatabaseError) {
            switch destination.part {
            case Self.writePart: try didWrite(answer)
            case Self.confirmationPart: try didConfirm(answer)
            default: try didRead(Int(destination.part), answer)
            }
        } catch {
            fail(error)
        }
    }

    private func didRead(_ part: Int, _ answer: OperationAnswer) throws(DatabaseError) {
        if let error = answer.databaseError { throw error }
        if answer.isFound {
            session.exchangeState.running!.sequencers[part] = answer.sequencer
            if part == 0 { session.exchangeState.running!.source = Bytes(answer.payload) }
        }
        session.exchangeState.running!.pendingReads -= 1
        guard let running = session.exchangeState.running, running.pendingReads == 0 else { return }
        let encoded = session.deferred.command
        CommandReader.read(encoded) { write(running, $0) }
    }

    private func write(_ running: Exchange, _ command: ParsedCommand) {
        if let denial = reauthorization.denial(of: command) {
            return session.refuse(denial, in: takeRunning().slot)
        }
        var target = session.database
        if case .copy(let request) = running.goal { target = request.database ?? target }
        // The database's table exists, unless it was dropped or the map is being repaired.
        guard let route = router.core.map.route(ofName: command[2], in: target) else {
            return session.startOver()
        }
        let destination = Destination(session.client, running.slot, Self.writePart)
        let found = running.sequencers
        switch running.goal {
        case .putIfAbsent(let request):
            guard found.allSatisfy({ $0 == .zero }) else { return end(isApplied: false) }
            transact(
                request.positions.map { (command[$0], .value(ValueUpdate(.set(command[$0 + 1])))) },
                ifUnchanged: request.positions.map { (command[$0], .zero) }, destination)
        case .copy(let request):
            guard found[0] != .zero else {
                return request.removesSource ? fail(.noSuchKey) : end(isApplied: false)
            }
            running.source.withUnsafeBytes { record in
                guard let value = try? OperationAnswer.found(record).storedValue() else {
                    return fail(
                        DatabaseError(.malformed, "corrupt record: cannot decode the stored value"))
                }
                if value.kind.isCollection, request.database == nil,
                    value.pageOwner != 0 || router.core.map.isUndivided(session.database)
                {
                    return programs.takeOver()
                }
                if value.pageOwner != 0 || value.kind == .pagedHash, request.database != nil {
                    let copy = CollectionCopy(command, request, slot: takeRunning().slot)
                    return copy.start(in: session)
                }
                let replaces = request.replacesDestination
                guard request.removesSource else {
                    return sender.submit(
                        RecordUpdate(.replace(value, replaces ? [] : .ifAbsent)), route, command[2],
                        destination)
                }
                if compareBytes(command[1], command[2]) == 0 { return end(isApplied: replaces) }
                if !replaces, found[1] != .zero { return confirmBothExist(command) }
                transact(
                    [(command[2], .replace(value)), (command[1], .value(ValueUpdate(.remove)))],
                    ifUnchanged: [(command[1], found[0]), (command[2], found[1])], destination)
            }
        }
    }

    /// A move is refused only if both keys exist at one moment, which two separate reads do not show.
    private func confirmBothExist(_ command: ParsedCommand) {
        let destination = Destination(
            session.client, session.exchangeState.running!.slot, Self.confirmationPart)
        var plan = TransactionPlan()
        for name in [command[1], command[2]] {
            plan.add(
                .look, flags: .withoutValue, route: keyRoute(name)!, key: name,
                value: .noBytes, for: destination)
        }
        // Two groups have no common moment.
        if case .apart = plan.obstacle { return end(isApplied: false) }
        session.submit(plan, destination)
    }

    private func transact(
        _ updates: [(name: UnsafeRawBufferPointer, action: RecordUpdate.Action)],
        ifUnchanged seen: [(name: UnsafeRawBufferPointer, sequencer: Sequencer)],
        _ destination: Destination
    ) {
        var plan = TransactionPlan()

        for (name, sequencer) in seen { plan.watch(name, at: keyRoute(name)!, sequencer) }
        for (name, action) in updates {
            var update = ByteWriter()
            RecordUpdate(action).encode(into: &update)
            update.bytes.withUnsafeBytes {
                plan.add(
                    .updateName, route: keyRoute(name)!, key: name, value: $0,
                    for: destination)
            }
        }
        session.submit(plan, destination)
    }

    private func didConfirm(_ answer: OperationAnswer) throws(DatabaseError) {
        if answer.error == .staleEpoch { return session.startOver() }
        if let error = answer.databaseError { throw error }
        guard try answer.parts().allSatisfy(\.isFound) else { return session.startOver() }
        end(isApplied: false)
    }

    private func didWrite(_ answer: OperationAnswer) throws(DatabaseError) {
        if answer.error == .staleEpoch || answer.error == .conditionFailed {
            return session.startOver()
        }
        let id = commandID(session.exchangeState.running!.slot)
        if let error = responses.error(of: id, answer) { throw error }
        if case .copy(let request) = session.exchangeState.running!.goal, !request.removesSource {
            return end(isApplied: try answer.updateAnswer().answer.isMet)
        }
        for part in try answer.parts() {
            if let error = responses.error(of: id, part) { throw error }
        }
        end(isApplied: true)
    }

    // MARK: Replies

    private func takeRunning() -> Exchange { session.exchangeState.running.take()! }

    private func end(isApplied: Bool) {
        let running = takeRunning()
        let result = StoreResult(exists: running.sequencers[0] != .zero, isApplied: isApplied)
        session.count(.put, nil, slot: running.slot)
        session.finish(running.slot) { running.format.write(count: 1, into: &$0) { _ in result } }
    }

    private func fail(_ error: DatabaseError) {
        let slot = takeRunning().slot
        session.count(.put, error.code, slot: slot)
        session.finish(slot) { $0.error(error) }
    }
}
