// Gives an operation its snapshot, and carries out the actions that its step returns.

import KVBase
import ShardCore

extension Controller {
    func snapshot(of status: OperationStatus, now: Instant) -> OperationSnapshot {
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

    mutating func perform(
        _ actions: [OperationAction], of id: OperationID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        for action in actions {
            switch action {
            case .send(let command, let group, let isUrgent):
                guard let status = operations[id] else { continue }
                tell(status, group, command, isUrgent: isUrgent, now: now)
            case .sendToNode(let command, let node): send(id, to: node, command, now: now)
            case .command(let command, let node, let target):
                _ = outbox.command(node, command, target)
            case .forget(let command): outbox.forget(command)
            case .wait(let time): operations.update(id) { $0.sendAgainAt = time }
            case .effect(let effect): effects.append(effect)
            case .checkHandover(let shard, let epoch, let source, let target, let node):
                let sent = outbox.command(
                    node, .checkHandover(shard, epoch, from: source, to: target), .handoverCheck(id)
                )
                operations.update(id) { $0.shardCommands.append(sent) }
            case .discardCommands: discardCommands(of: id)
            case .backOff:
                let again = now + settings.commandRetryDelay * 4
                operations.update(id) { $0.sendAgainAt = again }
            case .holdCopy(let shard, let group, let leader):
                _ = outbox.command(leader, .holdCopy(group, shard), .hold)
                scheduleHold(of: id, now: now)
            case .holdAllReplicas(let shard, let group):
                holdOnAllReplicas(shard, of: group)
                scheduleHold(of: id, now: now)
            case .runAgain: pump(id, now: now, into: &effects)
            case .store(let change): save(change, now: now, into: &effects)
            case .advance(let change): advance(change, now: now, into: &effects)
            case .finish(let change, let step, let outcome, let event):
                finish(change, as: step, outcome, event: event, now: now, into: &effects)
            case .allocate(let counters): ids = counters
            case .log(let text, let event, let nodes, let group, let shard):
                decide(
                    text, event: event, nodes: nodes, group: group, operation: id, shard: shard,
                    now: now,
                    into: &effects)
            case .note(let text): operations.note(text, of: id)
            case .measure(let measurement): record(measurement, of: id, now: now)
            case .request(let command, let node, let subject):
                let sent = outbox.command(node, command, .subject(subject, of: id))
                if let old = operations.didSend(sent, about: subject, of: id) { outbox.forget(old) }
            case .forgetCommands(let subject):
                for sent in operations.removeCommands(about: subject, of: id) {
                    outbox.forget(sent)
                }
            case .wake: operations.wake(id)
            case .storeHiddenTable(let table, let ranges, let change):
                storeHiddenTable(table, ranges, with: change, now: now, into: &effects)
            case .createTable(let procedure):
                tables.begin(procedure)
                tables.wake(procedure.table.id)
            case .abandonTable(let table): abandon(table, into: &effects)
            case .dropTable(let table, let shards):
                beginDrop(table, shards: shards, areChanged: true, [], into: &effects)
            case .expectClaim(let holder, let table):
                tables.claims.expect(holder, underNameOf: table)
            case .assignRestoreSource(let shard, let node, let work):
                restoreSources.order(node, toRead: shard, work, of: id, &outbox, now: now)
            case .closeRestoreSource: restoreSources.end(id)
            case .begin(let new): begin(new, request: nil, now: now, into: &effects)
            case .beginRebalanceStep(let step): beginPart(step, of: id, now: now, into: &effects)
            case .extendReconciliation(let other, let group):
                run(other, as: Reconciliation.self, now: now, into: &effects) {
                    machine, _, cluster in
                    machine.extend(to: group, nextTable: TableID(cluster.ids.table))
                    return []
                }
            case .rememberLogEnd(let end, let replica): leftovers.hear(end, of: replica)
            case .recoverOwners(let group):
                guard let record = operations[id]?.record, let group = groups[group] else {
                    continue
                }
                pumpOwnerLoss(record, group, now: now, into: &effects)
            }
        }
    }

    private mutating func scheduleHold(of id: OperationID, now: Instant) {
        let again = now + settings.commandTimeout
        operations.update(id) { $0.holdAgainAt = again }
    }

    private mutating func record(
        _ measurement: OperationAction.Measurement, of id: OperationID, now: Instant
    ) {
        switch measurement {
        case .idle: operations.rest(id, now: now)
        case .reached(let point):
            operations.update(id) { ($0.reached, $0.reachedAt) = (point, now) }
        case .copyInterrupted: operations.copy(id, now: now) { $0.interrupt() }
        case .copyThrottled: operations.copy(id, now: now) { $0.noteThrottled(now: now) }
        case .copyAdvanced(let report):
            operations.update(id) { ($0.reached, $0.reachedAt) = (report.bytes, now) }
            operations.copy(id, now: now) { $0.count(report, now: now) }
        case .verified(let bytes, let duration): operations.didVerify(bytes, of: id, in: duration)
        case .counted(let count): operations.update(id) { $0.reached = count }
        case .restored(let bytes, let records, let isThrottled):
            let isPaused = operations[id]?.record.isPaused == true
            operations.copy(id, now: now) { progress in
                if isThrottled { progress.noteThrottled(now: now) }
                progress.reach(bytes, records: records, now: now)
                if isPaused { progress.interrupt() }
            }
        }
    }
}
