// Routes requests of operators, durable transactions and outcomes of commands to the parts that handle them.

import KVBase
import ShardCore

extension Controller {
    mutating func handle(_ request: RequestID, _ body: OperationRequest) {
        let now = records.now
        guard outbox.isActive else {
            return outbox.respond(request, .failure(.notActive))
        }
        do throws(DatabaseError) {
            switch body {
            case .replace(let node, nil, let with, _):
                let new = try NodeDrainPlanner(cluster: records, now: now).startReplacement(
                    of: node, with: with)
                OperationStore.begin(new, request: request, &records, &outbox)
            case .replace(let node, let group?, let with, let isNamed):
                let plan = try records.replicaPlanner.planReplacement(
                    of: node, in: group, with: with, isNamed: isNamed, now: now)
                OperationStarter.start(plan, request: request, &records, &outbox)
            case .addReplica(let group, let node, let isNamed):
                let plan = try records.replicaPlanner.planAddition(
                    to: group, on: node, isNamed: isNamed, now: now)
                OperationStarter.start(plan, request: request, &records, &outbox)
            case .revive(let group, let node):
                try RecoveryAdmission.start(group, from: node, request, &records, &outbox)
            case .release(let group):
                try DeletionSweeper.release(strandedOf: group, request, records, &outbox)
            case .drain(let node):
                let new = try NodeDrainPlanner(cluster: records, now: now).startDrain(of: node)
                OperationStore.begin(new, request: request, &records, &outbox)
            case .decommission(let names):
                try DecommissionAdmission.start(of: names, request, &records, &outbox)
            case .endDrain(let node): try NodeChanges.endDrain(node, request, records, &outbox)
            case .transfer(let group, let node):
                let new = try LeaderTransfer.start(of: group, to: node, in: records)
                OperationStore.begin(new, request: request, &records, &outbox)
            case .rebalance:
                let plan = try records.rebalancePlanner.planRebalance(now: now)
                OperationStore.begin(Rebalance.start(plan), request: request, &records, &outbox)
            case .backup: try BackupRequests.begin(.backup, request, &records, &outbox)
            case .verifyBackup: try BackupRequests.begin(.verifyBackup, request, &records, &outbox)
            case .backUpData: try BackupRequests.begin(.backupData, request, &records, &outbox)
            case .verifyData: try BackupRequests.begin(.verifyData, request, &records, &outbox)
            case .restoreTable(let wanted):
                try RestoreAdmission.restore(wanted, request, &records, &outbox)
            case .drill(let table): try RestoreAdmission.drill(table, request, &records, &outbox)
            case .swapTables(let name, let other):
                let plan = try SwapPlan(name, with: other, in: records)
                let swap = TableSwap.start(plan, owners: records.owners)
                OperationStore.begin(swap, request: request, &records, &outbox)
            case .alterTables(let wanted):
                let new = TableAlteration.start(try AlterationPlan(wanted, in: records, now: now))
                OperationStore.begin(new, request: request, &records, &outbox)
            case .verifyTables(let name):
                try VerificationAdmission.start(of: name, request, &records, &outbox)
            case .split(let split):
                let plan = try records.shardPlanner.plan(split: split, now: now)
                OperationStarter.start(plan, request: request, &records, &outbox)
            case .move(let shard, let target, let forcesCopy):
                let plan = try records.shardPlanner.plan(
                    moveOf: shard, to: target, forcesCopy: forcesCopy, now: now)
                OperationStarter.start(plan, request: request, &records, &outbox)
            case .merge(let shard, let forcesCopy):
                let plan = try records.shardPlanner.plan(
                    mergeOf: shard, forcesCopy: forcesCopy, now: now)
                OperationStarter.start(plan, request: request, &records, &outbox)
            case .cancel(let id): try records.operations.requestCancellation(of: id, by: request)
            case .pause(let id): try records.operations.requestPause(true, of: id, by: request)
            case .resume(let id): try records.operations.requestPause(false, of: id, by: request)
            case .reverse(let id): try OperationStarter.reverse(id, request, &records, &outbox)
            case .apply(let id): try ProposalReview.apply(id, request, &records, &outbox)
            case .configure(let name, let value):
                try SettingChanges.configure(name, value, request, &records, &outbox)
            case .api(let change):
                let transaction = try api.accept(change, wallClock: records.wallClock(now))
                outbox.store(transaction, then: .api(api.tokens.accepted, request))
            case .colocation(let change):
                try ColocationChanges.apply(change, request, &records, &outbox)
            case .quota(let change): try quotas.apply(change, request, records, &outbox)
            case .setWeight(let node, let weight):
                try NodeChanges.setWeight(of: node, to: weight, request, records, &outbox)
            case .setSpare(let node, let isSpare):
                try NodeChanges.setSpare(node, isSpare, request, &records, &outbox)
            case .removeNode(let node):
                try registry.removeNode(node, request, &authority, &records, &outbox)
            case .removeRouter(let name): try routers.removeRouter(name, request, records, &outbox)
            case .maintenance(let node, let time):
                try maintenance.begin(of: node, for: time, request, &records, &outbox)
            case .endMaintenance(let node):
                try maintenance.end(of: node, request, &records, &outbox)
            case .endProbation(let node):
                try grayFailures.endProbation(of: node, request, &records, &outbox)
            case .finishUpgrade(let names):
                try upgrader.finish(without: names, request, records, &outbox)
            }
        } catch {
            outbox.respond(request, .failure(error))
            outbox.decide(
                "refused \(body.logDescription): \(error.message)", event: .plain(.refused),
                in: records)
        }
    }

    /// Runs the continuation of a metadata transaction that has become durable, in the component that stored the
    /// transaction.
    mutating func resume(_ continuation: Outbox.Continuation) {
        switch continuation {
        case .takenOver: activation.tookOver(&records, &outbox)
        case .metadataConfirmed: metadataCheck.didStoreConfirmation()
        case .metadataOutdated(let error):
            outbox.emit(.halt(error))
            resign(error)
        case .admission(let admission):
            registry.admitted(admission, &authority, &grayFailures, &records, &outbox)
        case .groupsFormed(let groups): GroupBuilder.formed(groups, &records, &outbox)
        case .groupChanged(let record): GroupBuilder.progressStored(record, &records, &outbox)
        case .nominated(let list): leaders.sendNominations(list, &records, &outbox)
        case .table(let id): TableProcedureRunner.didStore(id, &records, &outbox)
        case .operation(let change): OperationStore.didStore(change, &records, &outbox)
        case .released(let node, let request, let operation):
            records.nodes.update(node) { $0.isHeld = false }
            outbox.respond(request, .success(operation))
        case .configured(let settings, let request):
            SettingChanges.didStore(settings, request, &records, &outbox)
        case .api(let tokens, let request):
            api.tokens.didStore(tokens)
            outbox.respond(request, .success(.none))
        case .quotas(let stored, let request):
            quotas.didStore(stored)
            outbox.respond(request, .success(.none))
        case .response(let request): outbox.respond(request, .success(.none))
        case .nodeChanged(let change, let request):
            NodeChanges.didStore(change, request, &authority, &grayFailures, &records, &outbox)
        case .dissolved(let group, let replicas, let leader):
            GroupDissolution.didStore(group, replicas, leader: leader, &records, &outbox)
        case .formatUpgrade(let next, let request):
            upgrader.didStore(next, request, &records, &outbox)
        case .security: authority.didStore(records, &outbox)
        case .hintReplicas(let group, let changed, let retired):
            GroupSupervisor.adopt(placementsOf: group, &records, &outbox)
            OwnerNotifier.adopt(changed, &records)
            if let retired { records.pendingDeletions.add(retired) }
        case .numbered(let number, let request): outbox.emit(.number(request, number))
        case .retiredReleased(let replicas, let request):
            for replica in replicas { records.pendingDeletions.add(replica) }
            outbox.respond(request, .success(.none))
        case .nothing: break
        }
    }

    /// Passes the outcomes of commands that a node reports to the components that sent the commands. Outcomes of
    /// another controller term are ignored.
    mutating func route(_ outcomes: [CommandOutcome], on connection: ConnectionID) {
        guard outbox.isActive, let node = records.nodes.id(on: connection) else { return }
        for outcome in outcomes where outcome.controllerTerm == outbox.term {
            guard let target = outbox.target(of: outcome) else { continue }
            switch target {
            case .createReplica(let group, let replica):
                GroupSupervisor.replicaOutcome(
                    group, replica, node, outcome.error, &records, &outbox)
            case .nominate(let group, let term):
                LeaderElection.nominationOutcome(group, term, outcome.error, &records)
            case .transfer(let group):
                if outcome.error != nil { records.leaderTransfers.fail(group, now: records.now) }
            case .shard(let table, let shard):
                TableProcedureRunner.shardOutcome(table, shard, outcome, &records, &outbox)
            case .owner(let shard, let replica):
                OwnerNotifier.commandEnded(shard, replica, outcome, &records, &outbox)
            case .name(let table, let named):
                TableProcedureRunner.nameOutcome(table, named, outcome, &records, &outbox)
            case .operation(let id):
                StepCommands.commandEnded(id, outcome, &records, &outbox)
            case .handoverCheck(let id):
                StepCommands.diskChecked(on: node, for: id, outcome, &records)
            case .subject(let subject, let id):
                OperationRunner.deliver(outcome, about: subject, to: id, &records, &outbox)
            case .source(let target): records.restoreSources.observe(outcome, of: target)
            case .removal(let replica):
                DeletionSweeper.removalOutcome(replica, outcome.error, &records, &outbox)
            case .former(let id):
                DeletionSweeper.formerOutcome(id, outcome, &records, &outbox)
            case .flush: flushes.observe(outcome, &outbox)
            case .hold, .stray: break
            }
        }
    }
}
