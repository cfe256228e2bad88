import KVBase
import ShardCore

protocol ShardAdmissionCluster: ClusterState {
    var ids: IDAllocators { get }
    var formations: GroupFormations { get }
    func describe(_ plan: ShardPlan) -> String
    /// Chooses the group that receives the moving shard now, and the method of the move.
    func choose(_ target: MoveTarget, for work: ShardWork, of table: Table, now: Instant)
        throws(DatabaseError) -> (target: TargetChoice, method: MoveMethod?)
}

/// Turns a `ShardPlan` into a `ShardOperation`, at once or as a proposal that an operator applies later.
/// Both are refused if the shards have changed since they were planned.
enum ShardAdmission {
    static func start(
        _ plan: ShardPlan, origin: String, reason: String, isProposal: Bool, parent: OperationID,
        in cluster: some ShardAdmissionCluster
    ) throws(DatabaseError) -> [OperationAction] {
        try check(plan, parent: parent, in: cluster)
        var ids = cluster.ids
        var change = OperationChange(
            record: OperationRecord(
                kind: plan.kind, step: isProposal ? .proposed : .forming, origin: origin,
                reason: reason, parent: parent, group: plan.work.source, work: plan.work))
        if plan.movesUpper || plan.kind == .split {
            let upper: ShardID = IDAllocators.take(&ids.shard)
            change.record.work?.upper = upper
            if plan.movesUpper { change.record.work?.moving = upper }
        }
        let preparation =
            isProposal
            ? supersedeProposals(about: plan.shard.id, in: cluster)
            : formGroup(on: plan.formsOn, plan.table.engine, &change, &ids, cluster.nodes)
        let description = (isProposal ? "proposes: it " : "") + cluster.describe(plan)
        return preparation + [
            .allocate(ids), .begin(NewOperation(change: change, description: description)),
        ]
    }

    private static func check(_ plan: ShardPlan, parent: OperationID, in cluster: some ClusterState)
        throws(DatabaseError)
    {
        for planned in [plan.shard, plan.neighbour].compactMap({ $0 }) {
            guard let present = cluster.shards[planned.id] else {
                throw .outdatedPlan("there is no shard \(planned.id) any more")
            }
            guard present == planned else {
                throw .outdatedPlan(
                    "shard \(planned.id) is in group \(present.group) with epoch "
                        + "\(present.epoch), but the plan is for group \(planned.group) and epoch "
                        + "\(planned.epoch)")
            }
            try cluster.checkFree(planned, parent: parent)
        }
        guard cluster.tables.isActive(plan.work.table) else {
            throw .outdatedPlan("table \(plan.table.name) is being dropped")
        }
        for placement in plan.formsOn {
            guard let node = cluster.nodes[placement.node], node.isLive, !node.isHeld else {
                throw .outdatedPlan(
                    "\(cluster.name(placement.node)) cannot take a replica any more")
            }
        }
    }

    /// Adds the target group, if the move needs a new one, to the change that starts the operation.
    private static func formGroup(
        on placements: [Placement], _ engine: EngineKind, _ change: inout OperationChange,
        _ ids: inout IDAllocators, _ nodes: Nodes
    ) -> [OperationAction] {
        guard !placements.isEmpty else { return [] }
        let group = GroupRecord(group: ids.newGroup(on: placements, engine: engine))
        change.newGroups = [group]
        change.nodes = placements.map(\.node).filter { nodes[$0]?.record.isSpare == true }
            .map(nodes.recordInUse)
        change.record.work?.target = group.group.id
        return [.planGroup(group)]
    }

    // MARK: Proposals

    /// Cancels the earlier proposals about the shard, and also the oldest other shard proposals if one more would
    /// exceed `proposalsMax`.
    private static func supersedeProposals(about shard: ShardID, in cluster: some ClusterState)
        -> [OperationAction]
    {
        let older = cluster.operations.open.filter {
            $0.isProposed && !$0.isStoring && $0.record.work != nil
        }.map(\.record)
        let duplicates = older.filter { $0.work?.shard == shard }
        let surplus = older.count - duplicates.count + 1 - cluster.settings.proposalsMax
        return (duplicates + older.prefix(max(0, surplus))).map {
            .end($0, as: .cancelled, "superseded by a later proposal")
        }
    }

    /// Starts a proposed split, move or merge. The caller must have checked that `outdatedAssumption` returns nil.
    static func apply(
        _ record: OperationRecord, _ work: ShardWork, in cluster: some ShardAdmissionCluster,
        now: Instant
    ) throws(DatabaseError) -> [OperationAction] {
        for shard in [work.shard, work.neighbour].compactMap({ cluster.shards[$0] }) {
            try cluster.checkFree(shard)
        }
        var (change, ids) = (OperationChange(record: record, usesIDs: true), cluster.ids)
        change.record.step = .forming
        change.record.work?.target = .none
        var actions: [OperationAction] = []
        if work.moving != .none, let table = cluster.tables[work.table] {
            let planned = cluster.formations.target(of: record)
            let choice: (target: TargetChoice, method: MoveMethod?)
            do throws(DatabaseError) {
                choice = try cluster.choose(planned, for: work, of: table, now: now)
            } catch {
                // Only a merge depends on one particular group.
                guard work.neighbour == .none, planned != .any else { throw error }
                choice = try cluster.choose(.any, for: work, of: table, now: now)
            }
            change.record.work?.target = choice.target.group
            change.record.work?.method = choice.method
            actions = formGroup(
                on: choice.target.formsOn, table.engine, &change, &ids, cluster.nodes)
        }
        let text = "operation \(record.id) was applied by the operator"
        return actions + [
            .allocate(ids),
            .log(text, .plain(.operationStarted), group: record.group, shard: work.shard),
            .store(change),
        ]
    }

    /// Returns a description of the change to the table or shards that has made the planned work outdated, or nil if
    /// the plan is still valid.
    static func outdatedAssumption(of work: ShardWork, in cluster: some ClusterState) -> String? {
        guard cluster.tables.isActive(work.table) else { return "its table was dropped" }
        for (id, epoch) in [(work.shard, work.epoch), (work.neighbour, work.neighbourEpoch)]
        where id != .none {
            guard let shard = cluster.shards[id] else { return "there is no shard \(id) any more" }
            guard shard.epoch == epoch else {
                return "shard \(id) has epoch \(shard.epoch), but the plan is for epoch \(epoch)"
            }
        }
        let moving = work.neighbour == .none ? work.shard : work.neighbour
        guard work.moving == .none || cluster.shards[moving]?.group == work.source else {
            return "shard \(moving) is not in group \(work.source) any more"
        }
        return nil
    }
}

extension ClusterRecords: ShardAdmissionCluster {
    func choose(_ target: MoveTarget, for work: ShardWork, of table: Table, now: Instant)
        throws(DatabaseError) -> (target: TargetChoice, method: MoveMethod?)
    {
        let choice = try shardTargets.choose(
            target, for: table, from: work.source, bytes: work.bytes, operations: 0, now: now)
        return (
            choice,
            shardPlanner.storable(
                HandoverPolicy(self, from: work.source, for: table).method(for: choice))
        )
    }

    func describe(_ plan: ShardPlan) -> String { shardPlanner.describe(plan) }
}
