// Lookups that combine several kinds of records.

import BalanceCore
import KVBase
import QuorumCore
import ShardCore

extension ClusterRecords {
    /// Returns milliseconds since 1970, or 0 if the runtime has not supplied the wall clock yet.
    func wallClock(_ now: Instant) -> UInt64 {
        guard let clock else { return 0 }
        return clock.milliseconds + (now - clock.at).count / 1_000_000
    }

    /// Returns the name of the table that a decision about `shard` or `operation` concerns, or an empty string if there
    /// is none.
    func tableName(_ shard: ShardID, _ operation: OperationID) -> String {
        let record = operations[operation]?.record
        // A restored table is hidden at first, and a drill's copy stays hidden.
        if let restore = record?.restore { return restore.source }
        if let swap = record?.swap { return swap.first.name }
        let table = shards[shard]?.table ?? record?.work?.table ?? record?.alteration?.tables.first
        return table.flatMap { tables[$0]?.name } ?? ""
    }

    /// The operations whose records are durable. Only these are shown to operators, because the ID of an operation that
    /// is never stored is reused.
    public var storedOperations: [OperationStatus] { operations.elements.filter(\.isStored) }

    public func storedOperation(_ id: OperationID) -> OperationStatus? {
        operations[id].flatMap { $0.isStored ? $0 : nil }
    }

    /// Throws if a given group, shard or operation does not exist.
    public func checkKnown(
        _ group: GroupID?, _ shard: ShardID?, _ operation: OperationID?
    ) throws(DatabaseError) {
        if let group { _ = try find(group: group) }
        if let shard { _ = try find(shard: shard) }
        if let operation { _ = try find(operation) }
    }

    func activeTable(named name: String) throws(DatabaseError) -> Table {
        guard let id = tables.id(named: name) else {
            let known = tables.elements.filter { $0.state == .active }.prefix(20).map(\.name)
            throw DatabaseError(
                .tableNotFound,
                "there is no table named \(name)"
                    + (known.isEmpty
                        ? "; the cluster has no tables"
                        : "; there are \(known.joined(separator: ", "))")
                    + ". An ordinary hash is not a table; tables come from kvctl table create"
            )
        }
        guard let table = tables[id], tables.isActive(id) else {
            throw DatabaseError(.refused, "table \(name) is still being created; retry")
        }
        return table
    }

    /// Returns the named tables in order of ID, each once. Throws the first error that `obstacle` returns.
    func activeTables(named names: [String], obstacle: (Table) -> DatabaseError?)
        throws(DatabaseError) -> [Table]
    {
        guard !names.isEmpty else {
            throw DatabaseError(.invalidRequest, "name at least one table")
        }
        var found = SortedRecords<TableID, Table>()
        for name in names {
            let table = try activeTable(named: name)
            if let error = obstacle(table) { throw error }
            found.set(table, for: table.id)
        }
        return Array(found.elements)
    }

    func find(shard id: ShardID) throws(DatabaseError) -> Shard {
        guard let shard = shards[id] else {
            throw DatabaseError(
                .refused, "there is no shard \(id); see: kvctl shard list")
        }
        return shard
    }

    /// Returns the shards of dropped tables that the group has yet to remove. If the group is permanently lost, these
    /// shards are dropped with the group, and nodes that return delete their replicas of it.
    func droppedShards(of id: GroupID) -> [Shard] {
        tables.procedures.elements.filter { $0.isDrop && $0.phase == .commanding }
            .flatMap { $0.shards.filter { $0.group == id } }
    }

    /// Whether any operation involves the group, including proposed and not yet stored ones.
    func isNamedByOperation(_ id: GroupID) -> Bool {
        func names(_ record: OperationRecord) -> Bool {
            record.group == id || record.work?.source == id || record.work?.target == id
                // A rollback needs the groups that an alteration has emptied.
                || record.alteration?.routes.contains { $0.source == id } == true
        }
        return operations.open.contains { names($0.record) } || isStoring(names)
    }

    /// Returns how many groups to create when a kind of group is first needed. Shards cannot move between quorum
    /// groups, so at least one quorum group per eligible node is created, to spread the load.
    func groupsFormed(of kind: GroupKind) -> Int {
        let eligible = kind.isRaftGroup ? 0 : nodes.elements.count(where: \.isEligible)
        return max(1, settings.groupsInitial, eligible)
    }

    /// Whether the node hosts a quorum group's replica that is not an owner: a hint replica, which keeps writes for
    /// unavailable replicas, or a joining owner.
    public func hasHintReplica(_ node: NodeID) -> Bool {
        groups.elements.contains { group in group.stored.others.contains { $0.node == node } }
    }

    /// Returns updated placement records for the group's shards whose list of hint replicas differs from the group's
    /// list. Shards whose placement is still changing are skipped.
    func lateShards(of group: GroupRecord) -> [OwnerRecord] {
        let wanted = group.hintReplicas
        return owners.of(group.group.id).filter {
            $0.placement.isSettled && $0.placement.hintReplicas != wanted
        }.map { $0.record.with($0.placement.withHintReplicas(wanted)) }
    }

    /// The number of distinct machines on which nodes were seen.
    public var machineCount: Int { Set(nodes.elements.compactMap(\.machine)).count }

    /// Returns an error if the node is receiving a replica or has been chosen for one, and otherwise nil. Such a node
    /// may still look empty.
    func arrival(at node: NodeStatus) -> DatabaseError? {
        let (id, name) = (node.record.id, node.record.name)
        let coming = operations.open.first {
            $0.record.kind.bringsReplica && !$0.isProposed && $0.record.new.node == id
        }
        if let coming {
            return DatabaseError(
                .refused,
                "operation \(coming.record.id) is copying a replica to \(name); wait for it, or "
                    + "stop it with: kvctl ops cancel \(coming.record.id)")
        }
        if groups.planned.contains(where: { $0.group.placements.contains { $0.node == id } }) {
            return DatabaseError(.unavailable, "a group is being formed on \(name); retry")
        }
        let isChosen = isStoring {
            $0.kind.bringsReplica && $0.new.node == id && $0.step != .proposed && !$0.isFinished
        }
        return isChosen
            ? DatabaseError(
                .unavailable, "\(name) has just been chosen to host a new replica; retry")
            : nil
    }

    /// The oldest recovery point that a running restore or drill reads, or nil. The backup must keep the objects needed
    /// to restore this point.
    public var oldestRecoveryPointInUse: Sequencer? {
        operations.open.compactMap { $0.record.restore }.flatMap { work in
            work.restorePoints.isEmpty
                ? [work.records.recoveryPoint] : work.restorePoints.map(\.floor)
        }.filter { $0 != .zero }.min()
    }

    /// Returns how often the refusal logged as decision number `decision` has recurred since, or 0 if the decision is
    /// not a remembered refusal.
    public func repeats(of decision: UInt64) -> Int {
        refusals.list.first { $0.decision == decision }?.repeats ?? 0
    }

    /// Returns the size of all replicas on the node, and the requests per second of the groups that it leads.
    public func load(ofNode id: NodeID) -> NodeForecast {
        let bytes = (nodes[id]?.groups ?? []).reduce(0) { $0 + shards.bytes(in: $1) }
        return NodeForecast(node: id, operations: rate(ofNode: id), bytes: bytes)
    }

    /// Requests per second of the groups that a node leads.
    func rate(ofNode id: NodeID) -> UInt64 {
        (nodes[id]?.groups ?? []).reduce(0) { total, group in
            groups[group]?.leader.node == id
                ? total + loads.operations(of: group) : total
        }
    }

    /// Predicts which of the nodes `places` becomes a group's leader: the one that leads the fewest groups, avoiding
    /// nodes in maintenance. `chosen` lists the leaders already predicted for other groups of the same plan.
    public func likelyLeader(on places: [NodeID], after chosen: [NodeID] = []) -> NodeID? {
        func rank(_ node: NodeID) -> (Int, Int, NodeID) {
            (
                nodes[node]?.isInMaintenance == true ? 1 : 0,
                (nodes[node]?.expectedLeaders ?? 0) + chosen.count(where: { $0 == node }), node
            )
        }
        return places.min { rank($0) < rank($1) }
    }

    /// The load balancer's state, from which reports read the smoothed loads and the used copy budget.
    public var balancer: Balancer { rules.balancing.balancer }

    /// The nodes that stay overloaded, busiest first, except those whose load is governed by an explicit `split.rate`.
    public var overloads: [Overload] { rules.balancing.overloads }

    /// The groups that exceed `split.rate`. The list is empty unless that is set.
    public var hotGroups: [HotGroup] { balancer.hotGroups }
}
