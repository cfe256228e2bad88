import KVBase
import ShardCore

/// Carries out the actions that the step of an operation returns.
enum ActionExecutor {
    /// Carries out actions in order. `request` is answered once the operation that they begin is stored.
    static func perform(
        _ actions: [OperationAction], of id: OperationID = .none, request: RequestID? = nil,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        for action in actions {
            switch action {
            case .send(let command, let group, let isUrgent):
                guard let status = cluster.operations[id] else { continue }
                StepCommands.sendToLeader(
                    status, group, command, isUrgent: isUrgent, &cluster, &outbox)
            case .sendToNode(let command, let node):
                StepCommands.send(id, to: node, command, &cluster, &outbox)
            case .command(let command, let node, let target):
                outbox.command(node, command, target)
            case .wait(let time): cluster.operations.update(id) { $0.sendAgainAt = time }
            case .effect(let effect): outbox.emit(effect)
            case .checkHandover(let shard, let epoch, let source, let target, let node):
                let sent = outbox.command(
                    node, .checkHandover(shard, epoch, from: source, to: target), .handoverCheck(id)
                )
                cluster.operations.update(id) { $0.shardCommands.append(sent) }
            case .discardCommands: StepCommands.discardCommands(of: id, &cluster, &outbox)
            case .backOff:
                let again = now + cluster.settings.commandRetryDelay * 4
                cluster.operations.update(id) { $0.sendAgainAt = again }
            case .holdCopy(let shard, let group, let leader):
                outbox.command(leader, .holdCopy(group, shard), .hold)
                scheduleHold(of: id, &cluster)
            case .holdAllReplicas(let shard, let group):
                StepCommands.holdOnAllReplicas(shard, of: group, cluster, &outbox)
                scheduleHold(of: id, &cluster)
            case .holdSnapshot(let replica, let group, let nodes):
                for node in nodes { outbox.command(node, .pauseSnapshot(group, replica), .hold) }
                scheduleHold(of: id, &cluster)
            case .scheduleHold: scheduleHold(of: id, &cluster)
            case .runAgain: OperationRunner.advance(id, &cluster, &outbox)
            case .begin(let new): OperationStore.begin(new, request: request, &cluster, &outbox)
            case .startReplacement(let plan, let origin, let reason):
                OperationStarter.start(
                    plan, origin: origin, reason: reason, parent: id, &cluster, &outbox)
            case .store(let change): OperationStore.save(change, &cluster, &outbox)
            case .advance(let change):
                let record = change.record
                outbox.emit(
                    .decided("operation \(record.id) continues: \(record.step.displayName)"))
                OperationStore.save(change, &cluster, &outbox)
            case .finish(let change, let step, let outcome, let event):
                OperationStore.finish(change, as: step, outcome, event: event, &cluster, &outbox)
            case .allocate(let counters): cluster.ids = counters
            case .planGroup(let group): cluster.groups.plan(group)
            case .forgetReport(let replica): cluster.groups.forget(newcomer: replica)
            case .rememberLogEnd(let end, let replica):
                cluster.pendingDeletions.recordLogEnd(end, of: replica)
            case .verdict(let verdict, let group):
                cluster.record(verdict, in: group)
                // Before the operation's record, after which a successor would not compare the shard again.
                cluster.storeVerdicts(&outbox)
            case .passVerdicts(let work):
                cluster.passVerdicts(in: work)
                cluster.storeVerdicts(&outbox)
            case .log(let text, let event, let nodes, let group, let shard):
                outbox.decide(
                    text, event: event, nodes: nodes, group: group, operation: id, shard: shard,
                    in: cluster)
            case .note(let text): cluster.operations.setNote(text, of: id)
            case .measure(let measurement): record(measurement, of: id, &cluster)
            case .request(let command, let node, let subject):
                let sent = outbox.command(node, command, .subject(subject, of: id))
                if let old = cluster.operations.didSend(sent, about: subject, of: id) {
                    outbox.forget(old)
                }
            case .forgetCommands(let subject):
                for sent in cluster.operations.removeCommands(about: subject, of: id) {
                    outbox.forget(sent)
                }
            case .wake: cluster.operations.wake(id)
            case .storeHiddenTable(let table, let ranges, let change):
                RestoreAdmission.storeHiddenTable(table, ranges, with: change, &cluster, &outbox)
            case .createTable(let procedure):
                cluster.tables.begin(procedure)
                cluster.tables.wake(procedure.table.id)
            case .abandonTable(let table): TableCatalog.abandon(table, &cluster, &outbox)
            case .dropTable(let table, let shards):
                TableCatalog.beginDrop(
                    table, shards: shards, areChanged: true, [], &cluster, &outbox)
            case .expectClaim(let holder, let table):
                cluster.tables.claims.expect(holder, underNameOf: table)
            case .assignRestoreSource(let shard, let node, let work):
                cluster.restoreSources.order(node, toRead: shard, work, of: id, &outbox, now: now)
            case .closeRestoreSource: cluster.restoreSources.end(id)
            case .beginRebalanceStep(let step):
                OperationStarter.beginPart(step, of: id, &cluster, &outbox)
            case .extendReconciliation(let other, let group):
                OperationRunner.run(other, as: Reconciliation.self, &cluster, &outbox) {
                    machine, _, cluster in
                    machine.extend(to: group, nextTable: TableID(cluster.ids.table))
                    return []
                }
            }
        }
    }

    private static func scheduleHold(of id: OperationID, _ cluster: inout ClusterRecords) {
        let again = cluster.now + cluster.settings.commandTimeout
        cluster.operations.update(id) { $0.holdAgainAt = again }
    }

    private static func record(
        _ measurement: OperationAction.Measurement, of id: OperationID,
        _ cluster: inout ClusterRecords
    ) {
        let now = cluster.now
        switch measurement {
        case .idle: cluster.operations.resetStallTimer(id, now: now)
        case .reached(let point):
            cluster.operations.update(id) { ($0.reached, $0.reachedAt) = (point, now) }
        case .copyInterrupted: cluster.operations.copy(id, now: now) { $0.interrupt() }
        case .copyThrottled: cluster.operations.copy(id, now: now) { $0.recordThrottled(now: now) }
        case .copyAdvanced(let report):
            cluster.operations.update(id) { ($0.reached, $0.reachedAt) = (report.bytes, now) }
            cluster.operations.copy(id, now: now) { $0.count(report, now: now) }
        case .copyReached(let bytes):
            cluster.operations.copy(id, now: now) { $0.reach(bytes, now: now) }
        case .verified(let bytes, let duration):
            cluster.operations.didVerify(bytes, of: id, in: duration)
        case .counted(let count): cluster.operations.update(id) { $0.reached = count }
        case .restored(let bytes, let records, let isThrottled):
            let isPaused = cluster.operations[id]?.record.isPaused == true
            cluster.operations.copy(id, now: now) { progress in
                if isThrottled { progress.recordThrottled(now: now) }
                progress.reach(bytes, records: records, now: now)
                if isPaused { progress.interrupt() }
            }
        }
    }
}
