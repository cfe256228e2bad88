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
    /// The sequencers of the keys that were read; `.zero` for a missing one.
    var sequencers: [Sequencer]
    var pendingReads: Int
    /// The stored value of the first key, as its read returned it. It is what a copy writes.
    var source: Bytes = []
}

/// Runs COPY, RENAME, RENAMENX and MSETNX by reading the keys first and then writing. Renames and MSETNX write only if
/// the keys are unchanged. Such a command runs alone on its connection, and starts over after a conflict.
final class ExchangeExecutor {
    /// The `Destination.part` of the write, and of the read that confirms that both keys of a RENAMENX exist. Lower
    /// values number the initial reads, and none may equal `ProgramSender.part`.
    private static let writePart = UInt32.max
    private static let confirmationPart = UInt32.max - 1

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let plans: PlanSender
    private let standalone: StandaloneProgram

    private var running: Exchange?

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ tableWaiter: TableWaiter, _ sender: OperationSender, _ plans: PlanSender,
        _ standalone: StandaloneProgram
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.tableWaiter, self.sender, self.plans) = (tableWaiter, sender, plans)
        self.standalone = standalone
    }

    func reset() { running = nil }

    /// Starts a COPY or a rename. A COPY reads only the source, so its keys may be in different groups or databases.
    func copy(_ request: CopyRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let target = request.database ?? keyspace.database
        if target != keyspace.database {
            guard router.core.map.table(of: target) != nil else {
                return tableWaiter.awaitDatabase(target, command)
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
        guard keyspace.keyRoute(command[1]) != nil else {
            return tableWaiter.awaitKeyspace(command)
        }
        let format = try id.definition.reply.bound(to: command)
        pipeline.postpone(command, .working)
        let slot = pipeline.openSlot(id)
        running = Exchange(
            goal: goal, format: format, slot: slot, sequencers: positions.map { _ in .zero },
            pendingReads: positions.count)
        // A read that fails at once ends the command.
        for (part, position) in positions.enumerated() where pipeline.replies.ring.isOpen(slot) {
            let projection: Projection =
                if part == 0, case .copy = goal { .content } else { .metadata }
            sender.look(
                at: command[position], projection, pipeline.destination(slot, UInt32(part)))
        }
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        do throws(DatabaseError) {
            switch destination.part {
            case Self.writePart: try didWrite(response)
            case Self.confirmationPart: try didConfirm(response)
            default: try didRead(Int(destination.part), response)
            }
        } catch {
            fail(error)
        }
    }

    private func didRead(_ part: Int, _ response: OperationResponse) throws(DatabaseError) {
        if let error = response.databaseError { throw error }
        if response.isFound {
            self.running!.sequencers[part] = response.sequencer
            if part == 0 { self.running!.source = Bytes(response.payload) }
        }
        self.running!.pendingReads -= 1
        guard let running = self.running, running.pendingReads == 0 else { return }
        let encoded = pipeline.deferred.command
        CommandReader.read(encoded) { write(running, $0) }
    }

    private func write(_ running: Exchange, _ command: ParsedCommand) {
        if let denial = connection.currentDenial(of: command) {
            return pipeline.refuse(denial, in: takeRunning().slot)
        }
        var target = keyspace.database
        if case .copy(let request) = running.goal { target = request.database ?? target }
        // The database's table exists, unless it was dropped or the map is being repaired.
        guard let route = router.core.map.route(ofName: command[2], in: target) else {
            return pipeline.startOver()
        }
        let destination = pipeline.destination(running.slot, Self.writePart)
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
                guard let value = try? OperationResponse.found(record).storedValue() else {
                    return fail(
                        DatabaseError(.malformed, "corrupt record: cannot decode the stored value"))
                }
                if value.kind.isCollection, request.database == nil,
                    value.pageOwner != 0 || router.core.map.isUndivided(keyspace.database)
                {
                    return pipeline.restartAsProgram()
                }
                if value.pageOwner != 0 || value.kind == .pagedHash, request.database != nil {
                    let copy = CollectionCopy(
                        command, request, slot: takeRunning().slot, pipeline, standalone)
                    return copy.start(from: keyspace.database)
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

    /// Reads both keys of a RENAMENX atomically, to confirm that it must be refused: it is refused only if they exist
    /// at the same time, which separate reads do not show. If they are in different groups, it is refused without this
    /// read.
    private func confirmBothExist(_ command: ParsedCommand) {
        let destination = pipeline.destination(running!.slot, Self.confirmationPart)
        var plan = TransactionPlan()
        for name in [command[1], command[2]] {
            plan.add(
                .readRecord, flags: .withoutValue, route: keyspace.keyRoute(name)!, key: name,
                value: .noBytes, for: destination)
        }
        // Keys in different groups cannot be read atomically.
        if case .apart = plan.obstacle { return end(isApplied: false) }
        plans.submit(plan, destination)
    }

    private func transact(
        _ updates: [(name: UnsafeRawBufferPointer, action: RecordUpdate.Action)],
        ifUnchanged seen: [(name: UnsafeRawBufferPointer, sequencer: Sequencer)],
        _ destination: Destination
    ) {
        var plan = TransactionPlan()

        for (name, sequencer) in seen { plan.watch(name, at: keyspace.keyRoute(name)!, sequencer) }
        for (name, action) in updates {
            var update = ByteWriter()
            RecordUpdate(action).encode(into: &update)
            update.bytes.withUnsafeBytes {
                plan.add(
                    .updateKey, route: keyspace.keyRoute(name)!, key: name, value: $0,
                    for: destination)
            }
        }
        plans.submit(plan, destination)
    }

    private func didConfirm(_ response: OperationResponse) throws(DatabaseError) {
        if response.error == .staleEpoch { return pipeline.startOver() }
        if let error = response.databaseError { throw error }
        guard try response.parts().allSatisfy(\.isFound) else { return pipeline.startOver() }
        end(isApplied: false)
    }

    private func didWrite(_ response: OperationResponse) throws(DatabaseError) {
        if response.error == .staleEpoch || response.error == .conditionFailed {
            return pipeline.startOver()
        }
        let id = pipeline.commandID(running!.slot)
        if let error = router.clientError(of: id, response) { throw error }
        if case .copy(let request) = running!.goal, !request.removesSource {
            return end(isApplied: try response.updateResponse().answer.isMet)
        }
        for part in try response.parts() {
            if let error = router.clientError(of: id, part) { throw error }
        }
        end(isApplied: true)
    }

    // MARK: Replies

    private func takeRunning() -> Exchange { running.take()! }

    private func end(isApplied: Bool) {
        let running = takeRunning()
        let result = StoreResult(exists: running.sequencers[0] != .zero, isApplied: isApplied)
        pipeline.complete(running.slot, as: .put) {
            running.format.write(count: 1, into: &$0) { _ in result }
        }
    }

    private func fail(_ error: DatabaseError) {
        pipeline.complete(takeRunning().slot, as: .put, error)
    }
}
