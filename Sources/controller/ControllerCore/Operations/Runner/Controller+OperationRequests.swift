// Routes each request of an operator to the operation or the setting that it concerns.

import KVBase
import ShardCore

extension Controller {
    mutating func handle(
        _ request: RequestID, _ body: OperationRequest, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive else {
            return outbox.respond(request, .failure(notActing))
        }
        do throws(DatabaseError) {
            switch body {
            case .replace(let node, nil, let with, _):
                let new = try NodeDrainPlanner(cluster: self, now: now).startReplacement(
                    of: node, with: with)
                begin(new, request: request, now: now, into: &effects)
            case .replace(let node, let group?, let with, let isNamed):
                let plan = try planReplacement(
                    of: node, in: group, with: with, isNamed: isNamed, now: now)
                start(plan, request: request, now: now, into: &effects)
            case .addReplica(let group, let node, let isNamed):
                let plan = try planAddition(to: group, on: node, isNamed: isNamed, now: now)
                start(plan, request: request, now: now, into: &effects)
            case .revive(let group, let node):
                try revive(group, from: node, request, now: now, into: &effects)
            case .release(let group):
                try release(strandedOf: group, request, now: now, into: &effects)
            case .drain(let node):
                let new = try NodeDrainPlanner(cluster: self, now: now).startDrain(of: node)
                begin(new, request: request, now: now, into: &effects)
            case .decommission(let names):
                try beginDecommission(of: names, request, now: now, into: &effects)
            case .endDrain(let node): try endDrain(node, request, now: now, into: &effects)
            case .transfer(let group, let node):
                let new = try LeaderTransfer.start(of: group, to: node, in: self)
                begin(new, request: request, now: now, into: &effects)
            case .rebalance:
                let plan = try planRebalance(now: now)
                begin(Rebalance.start(plan), request: request, now: now, into: &effects)
            case .backup: try beginBackup(.backup, request, now: now, into: &effects)
            case .verifyBackup: try beginBackup(.verifyBackup, request, now: now, into: &effects)
            case .backUpData: try beginBackup(.backupData, request, now: now, into: &effects)
            case .verifyData: try beginBackup(.verifyData, request, now: now, into: &effects)
            case .restoreTable(let wanted):
                try restore(wanted, request, now: now, into: &effects)
            case .drill(let table): try drill(table, request, now: now, into: &effects)
            case .swapTables(let name, let other):
                let plan = try SwapPlan(name, with: other, in: self)
                let swap = TableSwap.start(plan, owners: owners)
                begin(swap, request: request, now: now, into: &effects)
            case .verifyTables(let name):
                try beginVerification(of: name, request, now: now, into: &effects)
            case .split(let split):
                let plan = try plan(split: split, now: now)
                start(plan, request: request, now: now, into: &effects)
            case .move(let shard, let target, let forcesCopy):
                let plan = try plan(moveOf: shard, to: target, forcesCopy: forcesCopy, now: now)
                start(plan, request: request, now: now, into: &effects)
            case .merge(let shard, let forcesCopy):
                let plan = try plan(mergeOf: shard, forcesCopy: forcesCopy, now: now)
                start(plan, request: request, now: now, into: &effects)
            case .cancel(let id): try operations.requestCancellation(of: id, by: request)
            case .pause(let id): try operations.requestPause(true, of: id, by: request)
            case .resume(let id): try operations.requestPause(false, of: id, by: request)
            case .reverse(let id): try reverse(id, request, now: now, into: &effects)
            case .apply(let id): try apply(id, request, now: now, into: &effects)
            case .configure(let name, let value):
                try configure(name, value, request, now: now, into: &effects)
            case .api(let change):
                let transaction = try api.accept(
                    change, formatVersion: formatVersion, wallClock: wallClock(now))
                store(transaction, then: .api(api.tokens.accepted, request), into: &effects)
            case .colocation(let change):
                try changeColocation(change, request, now: now, into: &effects)
            case .quota(let change): try changeQuota(change, request, now: now, into: &effects)
            case .setWeight(let node, let weight):
                try setWeight(of: node, to: weight, request, now: now, into: &effects)
            case .setSpare(let node, let isSpare):
                try setSpare(node, isSpare, request, now: now, into: &effects)
            case .removeNode(let node):
                try removeNode(node, request, now: now, into: &effects)
            case .removeRouter(let name): try removeRouter(name, request, now: now, into: &effects)
            case .maintenance(let node, let time):
                try beginMaintenance(of: node, for: time, request, now: now, into: &effects)
            case .endMaintenance(let node):
                try endMaintenance(of: node, request, now: now, into: &effects)
            case .endProbation(let node):
                try endProbation(of: node, request, now: now, into: &effects)
            case .finishUpgrade(let names):
                try finishUpgrade(without: names, request, now: now, into: &effects)
            }
        } catch {
            outbox.respond(request, .failure(error))
            decide(
                "refused \(body.words): \(error.message)", event: .plain(.refused), now: now,
                into: &effects)
        }
    }

    mutating func start(
        _ plan: Replacement, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, parent: OperationID = .none,
        request: RequestID? = nil, now: Instant, into effects: inout ControllerEffects
    ) {
        let actions = ReplacementAdmission.start(
            plan, origin: origin, reason: reason, parent: parent, in: self)
        perform(actions, request: request, now: now, into: &effects)
    }

    /// A plan that is out of date is refused here, and the refusal is logged.
    mutating func start(
        _ plan: ShardPlan, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, isProposal: Bool = false,
        parent: OperationID = .none, request: RequestID? = nil, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = OperationID(operations.next)
        do throws(DatabaseError) {
            let actions = try ShardAdmission.start(
                plan, origin: origin, reason: reason, isProposal: isProposal, parent: parent,
                in: self)
            perform(actions, request: request, now: now, into: &effects)
        } catch {
            if let request { outbox.respond(request, .failure(error)) }
            return decide(
                "refused \(plan.kind) of shard \(plan.shard.id): \(error.message)",
                event: .plain(.refused), shard: plan.shard.id, now: now, into: &effects)
        }
        if plan.choosesLeader {
            formations.add(plan.formsOn.map(\.node), for: id, among: operations)
        }
    }

    /// Cancels a running operation, or undoes a finished move by a new one.
    private mutating func reverse(
        _ id: OperationID, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let record = try find(id).record
        guard record.isFinished else {
            return try operations.requestCancellation(of: id, by: request)
        }
        let (shard, group) = try OperationUndo(record: record, cluster: self).reversal()
        let plan = try plan(moveOf: shard, to: .group(group), now: now)
        start(plan, reason: "reverses operation \(id)", request: request, now: now, into: &effects)
    }

    /// Refuses a filter that names something unknown.
    public func checkKnown(
        _ group: GroupID?, _ shard: ShardID?, _ operation: OperationID?
    ) throws(DatabaseError) {
        if let group { _ = try find(group: group) }
        if let shard { _ = try find(shard: shard) }
        if let operation { _ = try find(operation) }
    }
}
