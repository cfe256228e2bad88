// Runs the machines of operations. The runner is the same for every kind: it gives a machine its snapshot,
// carries out the actions that it returns, and lets pauses and cancellations go first.

import KVBase
import ShardCore

extension Controller {
    /// Only stored operations are shown, because one that never reaches the store passes its ID on to another.
    public var storedOperations: [OperationStatus] { operations.elements.filter(\.isStored) }

    public func storedOperation(_ id: OperationID) -> OperationStatus? {
        operations[id].flatMap { $0.isStored ? $0 : nil }
    }

    /// Takes an operation as far as it can go now. Nothing happens while its record is being stored.
    mutating func advanceOperation(
        _ id: OperationID, now: Instant, into effects: inout ControllerEffects
    ) {
        var runsAgain: Bool
        repeat {
            runsAgain = false
            advanceOnce(id, runsAgain: &runsAgain, now: now, into: &effects)
        } while runsAgain
    }

    /// A final `runAgain` is left to the caller's loop, because a drain returns one for each part that it starts.
    private mutating func advanceOnce(
        _ id: OperationID, runsAgain: inout Bool, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive, let status = operations[id], !status.isStoring else { return }
        guard !status.record.isFinished else {
            let ended = DatabaseError(.refused, "operation \(id) has ended: \(status.record.step)")
            for request in status.cancellations + status.pauses.map(\.request) {
                outbox.respond(request, .failure(ended))
            }
            return operations.update(id) { ($0.cancellations, $0.pauses) = ([], []) }
        }
        guard status.pauses.isEmpty else { return storePause(status, now: now, into: &effects) }
        if !status.cancellations.isEmpty || operations.losesParent(status.record) {
            guard let obstacle = obstacleToCancel(status) else {
                return startCancel(status, now: now, into: &effects)
            }
            for request in status.cancellations {
                outbox.respond(request, .failure(obstacle))
                decide(
                    "refused cancel of operation \(id): \(obstacle.message)",
                    event: .plain(.refused), operation: id, now: now, into: &effects)
            }
            operations.update(id) { $0.cancellations = [] }
        }
        guard !status.isProposed else { return }
        run(id, now: now, into: &effects) { machine, operation, cluster in
            let actions = machine.advance(operation, in: cluster, now: now)
            guard case .runAgain? = actions.last else { return actions }
            runsAgain = true
            return actions.dropLast()
        }
    }

    // MARK: Calling a machine

    private func snapshot(of status: OperationStatus, now: Instant) -> OperationSnapshot {
        let copyTime = status.lastCopy.flatMap { $0.pace?.milliseconds(for: $0.bytes) } ?? 0
        return OperationSnapshot(
            record: status.record, isPaused: operations.isHeldBack(status.record),
            mayHaveSent: status.mayHaveSent, isHoldDue: now >= status.holdAgainAt,
            reportedBytes: status.reached, progressedAt: status.reachedAt, copied: status.copied,
            lastCopyTime: .milliseconds(min(copyTime, 86_400_000)),
            isDue: now >= status.sendAgainAt, isConfirmed: status.isConfirmed,
            isAwaitingOutcome: status.command != 0, note: status.note,
            isStoring: status.isStoring)
    }

    /// Calls the operation's machine, keeps its new state, and then carries out the actions that it returned.
    mutating func run(
        _ id: OperationID, now: Instant, into effects: inout ControllerEffects,
        _ step: (inout any OperationMachine, OperationSnapshot, Controller) -> [OperationAction]
    ) {
        guard let status = operations[id],
            var machine = status.machine ?? status.record.makeMachine()
        else { return }
        let actions = step(&machine, snapshot(of: status, now: now), self)
        operations.update(id) { $0.machine = machine }
        perform(actions, of: id, now: now, into: &effects)
    }

    /// Delivers the outcome of a `request`. There is one for each shard, group or table, so the machine is moved
    /// out of its status during the call; otherwise each outcome would copy its collections.
    mutating func deliver(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject, to id: OperationID,
        now: Instant, into effects: inout ControllerEffects
    ) {
        guard let operation = operations[id].map({ snapshot(of: $0, now: now) }) else { return }
        var machine: (any OperationMachine)?
        operations.didEnd(outcome.id, about: subject, of: id)
        operations.update(id) { machine = $0.machine.take() ?? $0.record.makeMachine() }
        let actions = machine?.commandEnded(outcome, about: subject, operation, in: self, now: now)
        operations.update(id) { $0.machine = machine }
        perform(actions ?? [], of: id, now: now, into: &effects)
    }

    /// Delivers an event that only one type of machine understands. Other machines ignore it.
    mutating func run<Machine: OperationMachine>(
        _ id: OperationID, as type: Machine.Type, now: Instant,
        into effects: inout ControllerEffects,
        _ step: (inout Machine, OperationSnapshot, Controller) -> [OperationAction]
    ) {
        run(id, now: now, into: &effects) { machine, operation, cluster in
            guard var typed = machine as? Machine else { return [] }
            defer { machine = typed }
            return step(&typed, operation, cluster)
        }
    }

    // MARK: Pauses and cancellations

    /// Stores the newest of the waiting requests to pause or resume.
    private mutating func storePause(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard let isPaused = status.pauses.last?.isPaused else { return }
        operations.update(id) { $0.pauses = [] }
        guard isPaused != status.record.isPaused else {
            for (request, _) in status.pauses { outbox.respond(request, .success(id)) }
            return advanceOperation(id, now: now, into: &effects)
        }
        operations.update(id) { $0.requests += status.pauses.map(\.request) }
        var record = status.record
        record.isPaused = isPaused
        decide(
            "operation \(id) is \(isPaused ? "paused" : "resumed") while \(record.step.words) by the "
                + "operator", event: .plain(isPaused ? .operationPaused : .operationResumed),
            group: record.group, operation: id, shard: record.work?.shard ?? .none, now: now,
            into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    func obstacleToCancel(_ status: OperationStatus) -> DatabaseError? {
        (status.machine ?? status.record.makeMachine())?
            .obstacleToCancel(snapshot(of: status, now: stepTime), in: self)
    }

    /// The waiting requests are answered once the machine's next change is stored.
    mutating func startCancel(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        var record = status.record
        let requests = status.requests + status.cancellations
        guard !record.isCancelled else {
            for request in requests { outbox.respond(request, .success(id)) }
            return operations.update(id) { ($0.requests, $0.cancellations) = ([], []) }
        }
        operations.update(id) { ($0.requests, $0.cancellations) = (requests, []) }
        record.isCancelled = true
        record.isPaused = false
        record.isStopped = !status.cancellations.isEmpty
        if record.isStopped, let rule = RuleName(rawValue: record.origin) {
            let setting = RuntimeSetting.holdAfterCancel
            decide(
                "\(rule.rawValue) will not retry this for \(setting.write(runtime[setting])): the "
                    + "operator stopped operation \(id)", event: .plain(.ruleNotice),
                nodes: [record.old.node].filter { $0 != .none },
                group: record.group, operation: id, now: now, into: &effects)
        }
        run(id, now: now, into: &effects) { machine, operation, cluster in
            var cancelled = operation
            cancelled.record = record
            return machine.cancel(cancelled, in: cluster, now: now)
        }
    }
}
