import KVBase
import ShardCore

/// The records that most operations read, and the lookups that follow from them. Each kind of operation
/// extends this protocol with what else it needs.
///
/// A step must not keep the state: the controller would have to copy its records at the next write.
protocol ClusterState {
    var settings: ControllerSettings { get }
    var runtime: RuntimeSettings { get }
    var formatVersion: FormatVersion { get }
    var nodes: Nodes { get }
    var groups: Groups { get }
    var tables: Tables { get }
    var shards: Shards { get }
    var operations: Operations { get }
    var verdicts: ReplicaVerdicts { get }
}

extension ClusterState {
    func name(_ node: NodeID) -> String { nodes[node]?.record.name ?? "node \(node)" }

    func names(of placements: [Placement]) -> String {
        placements.map { name($0.node) }.joined(separator: ", ")
    }

    func isLive(node: NodeID) -> Bool { nodes.isLive(node) }

    /// Returns the group's leader if it is live and serving.
    func serving(_ group: GroupID) -> NodeID? {
        guard let status = groups[group], status.hasLeader, status.isServing,
            isLive(node: status.leader.node)
        else { return nil }
        return status.leader.node
    }

    func shard(_ id: ShardID) -> Shard? { shards[id] }

    /// Returns whether the group exists and has no shards.
    func isEmpty(_ group: GroupID) -> Bool { groups[group] != nil && shards.count(in: group) == 0 }

    func keyText(_ key: Bytes, of table: TableID) -> String { tables.keyText(key, of: table) }

    /// Returns an operation that is handing a shard over to or from the group without a copy, and is neither complete
    /// nor safely aborted. The group's replicas must stay in place while there is one. With `isRepair`, an abort that
    /// has stalled is ignored, which happens only if the target group has no leader.
    func undecidedHandover(in group: GroupID, forRepair isRepair: Bool, now: Instant)
        -> OperationID?
    {
        operations.open.first { status in
            guard let work = status.record.work, work.isHandover,
                work.source == group || work.target == group
            else { return false }
            switch status.latestStep {
            case .switching: return true
            case .declining:
                return (status.machine as? ShardMove)?.isDeclined != true
                    && !(isRepair && now - status.reachedAt > settings.stallTimeout)
            default: return false
            }
        }?.record.id
    }

    // MARK: Refusals of requests

    func find(_ id: OperationID) throws(DatabaseError) -> OperationStatus {
        try operations.find(id)
    }

    func find(group id: GroupID) throws(DatabaseError) -> GroupStatus {
        guard let group = groups[id] else {
            let known = groups.elements.prefix(20).map { "\($0.record.id)" }
            throw DatabaseError(
                .refused,
                "there is no group \(id); there are \(known.joined(separator: ", "))")
        }
        return group
    }

    /// Throws if an operation is already changing the group's members or leader.
    func checkFree(_ group: GroupID) throws(DatabaseError) {
        guard let running = operations.working(on: group) else { return }
        if operations.isHeldBack(running.record) { throw isWorkedOn("group \(group)", running) }
        throw DatabaseError(
            .refused,
            "operation \(running.record.id) is in progress on group \(group) "
                + "(\(running.record.step.displayName)); wait for it, or stop it with: kvctl ops cancel "
                + "\(running.record.id)")
    }

    /// Throws if the shard cannot be split, moved or merged now, other than by the table alteration `parent`.
    func checkFree(_ shard: Shard, parent: OperationID = .none) throws(DatabaseError) {
        if let running = operations.blocking(shard, parent: parent) {
            throw isWorkedOn("shard \(shard.id)", running)
        }
        // A move would keep the records of one replica only, and a split or merge would lose track of the dispute.
        guard verdicts.disputes[shard.id] != nil else { return }
        throw DatabaseError(
            .refused,
            "the replicas of shard \(shard.id) differ, and no majority agrees; resolve that first: "
                + Shell.kvctl("debug runbook", "RK042"))
    }

    /// Throws if an operation is draining or replacing the node.
    func checkUnoccupied(_ node: NodeStatus) throws(DatabaseError) {
        guard let running = operations.emptying(node.record.id) else { return }
        throw DatabaseError(
            .refused,
            "operation \(running.record.id) moves the replicas of \(node.record.name); stop it "
                + "with: kvctl ops cancel \(running.record.id)")
    }

    /// Returns the error for a request that conflicts with a running operation.
    func isWorkedOn(_ subject: String, _ running: OperationStatus) -> DatabaseError {
        let id = running.record.id
        if let paused = operations.pausedOperation(holding: running.record) {
            return DatabaseError(
                .refused,
                "operation \(id) (\(running.record.kind.displayName)) works on \(subject) and is paused; "
                    + "continue with: kvctl ops resume \(paused), or stop it with: kvctl ops cancel \(paused)"
            )
        }
        return DatabaseError(
            .refused,
            "operation \(id) (\(running.record.kind.displayName), \(running.record.step.displayName)) is "
                + "in progress on \(subject); wait for it, or stop it with: kvctl ops cancel \(id)")
    }
}

extension Nodes {
    func find(_ name: String) throws(DatabaseError) -> NodeStatus {
        guard let node = named(name) else {
            let known = elements.prefix(20).map(\.record.name).joined(separator: ", ")
            throw DatabaseError(.refused, "there is no node named \(name); there are \(known)")
        }
        return node
    }

    /// Returns a copy of the node's record that is not marked as a spare, to store when the node receives a replica.
    func recordInUse(_ id: NodeID) -> Node {
        guard var record = self[id]?.record else {
            preconditionFailure("internal error: the chosen replacement node does not exist")
        }
        record.isSpare = false
        return record
    }
}

extension DatabaseError {
    static func outdatedPlan(_ change: String) -> DatabaseError {
        DatabaseError(.refused, "the plan is out of date: \(change)")
    }
}

extension Placement {
    /// A placeholder that means no replica, as in the record of an operation that replaces none.
    static let nowhere = Placement(replica: .none, node: .none, disk: 0)

    func sharesDisk(with other: Placement) -> Bool { node == other.node && disk == other.disk }
}

extension ClusterRecords: ClusterState {
    public func find(node name: String) throws(DatabaseError) -> NodeStatus { try nodes.find(name) }

    /// Returns whether the group can change its replicas. A Raft group needs a serving leader for that, and a
    /// group of quorum tables needs a majority of its owners.
    public func serves(_ group: GroupStatus) -> Bool {
        guard !group.record.isRaftGroup else { return group.hasLeader && group.isServing }
        let placements = group.record.placements
        return placements.indices.count { index in
            group.createdMask & (1 << index) != 0 && isLive(node: placements[index].node)
        } > placements.count / 2
    }

    public func lackOfService(_ group: GroupStatus) -> String {
        "group \(group.record.id) has "
            + (group.record.isRaftGroup ? "no serving leader" : "too few live replicas")
    }
}
