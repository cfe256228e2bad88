// Carries out the actions that the step of an operation returns.

import KVBase
import ShardCore

extension Controller {
    /// Carries out actions in order. `request` is answered once the operation that they begin is stored.
    mutating func perform(
        _ actions: [OperationAction], of id: OperationID = .none, request: RequestID? = nil,
        now: Instant, into effects: inout ControllerEffects
    ) {
        for action in actions {
            switch action {
            case .send(let command, let group, let isUrgent):
                guard let status = operations[id] else { continue }
                sendToLeader(status, group, command, isUrgent: isUrgent, now: now)
            case .sendToNode(let command, let node): send(id, to: node, command, now: now)
            case .command(let command, let node, let target):
                _ = outbox.command(node, command, target)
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
            case .holdSnapshot(let replica, let group, let nodes):
                for node in nodes { _ = outbox.command(node, .holdFill(group, replica), .hold) }
                scheduleHold(of: id, now: now)
            case .scheduleHold: scheduleHold(of: id, now: now)
            case .runAgain: advanceOperation(id, now: now, into: &effects)
            case .begin(let new): begin(new, request: request, now: now, into: &effects)
            case .startReplacement(let plan, let origin, let reason):
                start(plan, origin: origin, reason: reason, parent: id, now: now, into: &effects)
            case .store(let change): save(change, now: now, into: &effects)
            case .advance(let change):
                let record = change.record
                effects.append(.decided("operation \(record.id) continues: \(record.step.words)"))
                save(change, now: now, into: &effects)
            case .finish(let change, let step, let outcome, let event):
                finish(change, as: step, outcome, event: event, now: now, into: &effects)
            case .allocate(let counters): ids = counters
            case .planGroup(let group): groups.plan(group)
            case .forgetReport(let replica): groups.forget(newcomer: replica)
            case .rememberLogEnd(let end, let replica): pendingDeletions.hear(end, of: replica)
            case .log(let text, let event, let nodes, let group, let shard):
                decide(
                    text, event: event, nodes: nodes, group: group, operation: id, shard: shard,
                    now: now, into: &effects)
            case .note(let text): operations.setNote(text, of: id)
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
            case .beginRebalanceStep(let step): beginPart(step, of: id, now: now, into: &effects)
            case .extendReconciliation(let other, let group):
                run(other, as: Reconciliation.self, now: now, into: &effects) {
                    machine, _, cluster in
                    machine.extend(to: group, nextTable: TableID(cluster.ids.table))
                    return []
                }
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
        case .copyThrottled: operations.copy(id, now: now) { $0.recordThrottled(now: now) }
        case .copyAdvanced(let report):
            operations.update(id) { ($0.reached, $0.reachedAt) = (report.bytes, now) }
            operations.copy(id, now: now) { $0.count(report, now: now) }
        case .copyReached(let bytes): operations.copy(id, now: now) { $0.reach(bytes, now: now) }
        case .verified(let bytes, let duration): operations.didVerify(bytes, of: id, in: duration)
        case .counted(let count): operations.update(id) { $0.reached = count }
        case .restored(let bytes, let records, let isThrottled):
            let isPaused = operations[id]?.record.isPaused == true
            operations.copy(id, now: now) { progress in
                if isThrottled { progress.recordThrottled(now: now) }
                progress.reach(bytes, records: records, now: now)
                if isPaused { progress.interrupt() }
            }
        }
    }
}
