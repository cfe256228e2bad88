import KVBase
import ShardCore

/// Runs the state machines of all kinds of operations. It gives each machine an `OperationSnapshot`, passes the
/// returned actions to `ActionExecutor`, and handles pending pauses and cancellations first.
enum OperationRunner {
    /// Takes an operation as far as it can go now. Nothing happens while its record is being stored.
    static func advance(_ id: OperationID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox)
    {
        var runsAgain: Bool
        repeat {
            runsAgain = false
            advanceOnce(id, runsAgain: &runsAgain, &cluster, &outbox)
        } while runsAgain
    }

    /// Runs the operation's machine once. If its last action is `runAgain`, this sets `runsAgain` instead of recursing,
    /// because a drain returns that action for each replacement that it starts.
    private static func advanceOnce(
        _ id: OperationID, runsAgain: inout Bool, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        guard outbox.isActive, let status = cluster.operations[id], !status.isStoring else {
            return
        }
        guard !status.record.isFinished else {
            let ended = DatabaseError(.refused, "operation \(id) has ended: \(status.record.step)")
            for request in status.cancellations + status.pauses.map(\.request) {
                outbox.respond(request, .failure(ended))
            }
            return cluster.operations.update(id) { ($0.cancellations, $0.pauses) = ([], []) }
        }
        guard status.pauses.isEmpty else { return storePause(status, &cluster, &outbox) }
        if !status.cancellations.isEmpty || cluster.operations.losesParent(status.record) {
            guard let obstacle = obstacleToCancel(status, cluster) else {
                return startCancel(status, &cluster, &outbox)
            }
            for request in status.cancellations {
                outbox.respond(request, .failure(obstacle))
                outbox.decide(
                    "refused cancel of operation \(id): \(obstacle.message)",
                    event: .plain(.refused), operation: id, in: cluster)
            }
            cluster.operations.update(id) { $0.cancellations = [] }
        }
        guard !status.isProposed else { return }
        run(id, &cluster, &outbox) { machine, operation, cluster in
            let actions = machine.advance(operation, in: cluster, now: now)
            guard case .runAgain? = actions.last else { return actions }
            runsAgain = true
            return actions.dropLast()
        }
    }

    // MARK: Calling a machine

    private static func snapshot(of status: OperationStatus, _ cluster: ClusterRecords)
        -> OperationSnapshot
    {
        let copyTime = status.lastCopy.flatMap { $0.pace?.milliseconds(for: $0.bytes) } ?? 0
        return OperationSnapshot(
            record: status.record, isPaused: cluster.operations.isHeldBack(status.record),
            mayHaveSent: status.mayHaveSent, isHoldDue: cluster.now >= status.holdAgainAt,
            reportedBytes: status.reached, progressedAt: status.reachedAt, copied: status.copied,
            lastCopyTime: .milliseconds(min(copyTime, 86_400_000)),
            isDue: cluster.now >= status.sendAgainAt, isConfirmed: status.isConfirmed,
            isAwaitingOutcome: status.command != 0, note: status.note,
            isStoring: status.isStoring)
    }

    /// Calls the operation's machine, keeps its new state, and then carries out the actions that it returned.
    static func run(
        _ id: OperationID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox,
        _ step: (inout any OperationMachine, OperationSnapshot, ClusterRecords) -> [OperationAction]
    ) {
        guard let status = cluster.operations[id],
            var machine = status.machine ?? status.record.makeMachine()
        else { return }
        let actions = step(&machine, snapshot(of: status, cluster), cluster)
        cluster.operations.update(id) { $0.machine = machine }
        ActionExecutor.perform(actions, of: id, &cluster, &outbox)
    }

    /// Runs `step` on the operation's machine and carries out the returned actions, if the machine is of this type. A
    /// machine of another type is not called.
    static func run<Machine: OperationMachine>(
        _ id: OperationID, as type: Machine.Type, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox,
        _ step: (inout Machine, OperationSnapshot, ClusterRecords) -> [OperationAction]
    ) {
        run(id, &cluster, &outbox) { machine, operation, cluster in
            guard var typed = machine as? Machine else { return [] }
            defer { machine = typed }
            return step(&typed, operation, cluster)
        }
    }

    /// Delivers the outcome of an `OperationAction.request` to the operation's machine, and carries out the returned
    /// actions. A step gets an outcome for each shard, group or table, so the machine is moved out of its status during
    /// the call; otherwise each outcome would copy the machine's collections.
    static func deliver(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject, to id: OperationID,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let operation = cluster.operations[id].map({ snapshot(of: $0, cluster) }) else {
            return
        }
        var machine: (any OperationMachine)?
        cluster.operations.didEnd(outcome.id, about: subject, of: id)
        cluster.operations.update(id) { machine = $0.machine.take() ?? $0.record.makeMachine() }
        let actions = machine?.commandEnded(
            outcome, about: subject, operation, in: cluster, now: cluster.now)
        cluster.operations.update(id) { $0.machine = machine }
        ActionExecutor.perform(actions ?? [], of: id, &cluster, &outbox)
    }

    /// Pauses or resumes the operation as the newest pending request asks, and answers all pending requests once that
    /// is stored.
    private static func storePause(
        _ status: OperationStatus, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = status.record.id
        guard let isPaused = status.pauses.last?.isPaused else { return }
        cluster.operations.update(id) { $0.pauses = [] }
        guard isPaused != status.record.isPaused else {
            for (request, _) in status.pauses { outbox.respond(request, .success(id)) }
            return advance(id, &cluster, &outbox)
        }
        cluster.operations.update(id) { $0.requests += status.pauses.map(\.request) }
        var record = status.record
        record.isPaused = isPaused
        outbox.decide(
            "operation \(id) is \(isPaused ? "paused" : "resumed") while \(record.step.displayName) by the "
                + "operator", event: .plain(isPaused ? .operationPaused : .operationResumed),
            group: record.group, operation: id, shard: record.work?.shard ?? .none, in: cluster)
        OperationStore.save(OperationChange(record: record), &cluster, &outbox)
    }

    static func obstacleToCancel(_ status: OperationStatus, _ cluster: ClusterRecords)
        -> DatabaseError?
    {
        (status.machine ?? status.record.makeMachine())?
            .obstacleToCancel(snapshot(of: status, cluster), in: cluster)
    }

    /// Begins to cancel the operation. The waiting requests are answered once the machine's next change is stored.
    static func startCancel(
        _ status: OperationStatus, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let id = status.record.id
        var record = status.record
        let requests = status.requests + status.cancellations
        guard !record.isCancelled else {
            for request in requests { outbox.respond(request, .success(id)) }
            return cluster.operations.update(id) { ($0.requests, $0.cancellations) = ([], []) }
        }
        cluster.operations.update(id) { ($0.requests, $0.cancellations) = (requests, []) }
        record.isCancelled = true
        record.isPaused = false
        record.isStopped = !status.cancellations.isEmpty
        if record.isStopped, let rule = RuleName(rawValue: record.origin) {
            let setting = RuntimeSetting.holdAfterCancel
            outbox.decide(
                "\(rule.rawValue) will not retry this for \(setting.write(cluster.runtime[setting])): the "
                    + "operator stopped operation \(id)", event: .plain(.ruleNotice),
                nodes: [record.old.node].filter { $0 != .none }, group: record.group, operation: id,
                in: cluster)
        }
        run(id, &cluster, &outbox) { machine, operation, cluster in
            var cancelled = operation
            cancelled.record = record
            return machine.cancel(cancelled, in: cluster, now: now)
        }
    }

    /// Lets the shard operations that involve the group continue at once, and makes paused operations repeat their
    /// pause commands. Call this when the group's leader has changed or begun to serve.
    static func wakeOperations(on group: GroupID, _ cluster: inout ClusterRecords) {
        for status in cluster.operations.open {
            // A new leader does not know that a copy is paused.
            cluster.operations.update(status.record.id) { $0.holdAgainAt = .origin }
            guard let work = status.record.work,
                work.source == group || work.target == group
                    || cluster.shards[work.shard]?.group == group
            else { continue }
            cluster.operations.update(status.record.id) { $0.sendAgainAt = .origin }
            cluster.operations.wake(status.record.id)
        }
    }
}
