import KVBase
import ShardCore

/// Gives each group what it lacks, such as replicas or a leader, after its members or their reports have changed.
enum GroupSupervisor {
    /// Takes the group's next step: stores which replicas were created, creates the missing ones, or nominates a
    /// leader.
    static func supervise(_ id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard outbox.isActive, let group = cluster.groups[id] else { return }
        GroupBuilder.storeProgress(id, &cluster, &outbox)
        GroupBuilder.createReplicas(of: id, &cluster, &outbox)
        if !group.wantsLeader {
            let isSettled =
                group.record.state == .active && group.stored.isComplete && !group.isStoring
            if isSettled { cluster.groups.settle(id) }
            return
        }
        if let attempt = group.attempt {
            guard attempt.isStored else { return }
            guard
                cluster.now >= attempt.deadline || LeaderElection.isBehind(attempt, group, cluster)
            else { return }
        } else if !LeaderElection.isDue(group, cluster) {
            return
        }
        LeaderElection.nominate(id, &cluster, &outbox)
    }

    static func superviseIfUnsettled(
        _ id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        if cluster.groups[id]?.isSettled == false { supervise(id, &cluster, &outbox) }
    }

    static func replicaOutcome(
        _ id: GroupID, _ replica: ReplicaID, _ node: NodeID, _ error: DatabaseError?,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        // The replica may have left the group meanwhile.
        guard
            let index = cluster.groups[id]?.stored.members.firstIndex(where: {
                $0.replica == replica
            })
        else { return }
        if let error {
            outbox.emit(
                .decided("node \(node) did not create its replica of group \(id): \(error)"))
            return
        }
        cluster.groups.update(id) { $0.createdMask |= 1 << index }
        supervise(id, &cluster, &outbox)
    }

    /// Applies a stored group record whose replicas have changed, and publishes it in the cluster map.
    static func adopt(
        placementsOf record: GroupRecord, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = record.group.id
        guard let before = cluster.groups[id] else { return }
        LeaderElection.endAttempt(id, &cluster, &outbox)
        let isLeaderGone = before.record.placements.contains {
            $0.node == before.leader.node && !record.group.placements.contains($0)
        }
        if isLeaderGone {
            LeaderElection.loseLeader(
                id, isLost: false, because: "its replica left the group", &cluster, &outbox)
        }
        cluster.groups.replace(record, on: &cluster.nodes, now: cluster.now)
        outbox.publish(.group(record.shown))
    }

    /// Detects the hint replicas and joining owners of quorum groups that a node has lost, as after its disk was
    /// replaced or restored from a copy. Call with the first heartbeat of a connection.
    static func checkFirstReports(
        _ reports: [ReplicaReport], of node: NodeID, _ cluster: inout ClusterRecords
    ) {
        let present = Set(reports.map(\.replica))
        let lost = createdExtras(on: node, cluster).filter { !present.contains($0) }
        cluster.nodes.update(node) { $0.lostExtras = (lost, cluster.now) }
        for replica in lost { cluster.groups.forget(newcomer: replica) }
        for report in reports where report.role == .leaderless && report.state == .active {
            cluster.owners.unsettle(report.replica, in: report.group)
        }
    }

    private static func createdExtras(on node: NodeID, _ cluster: ClusterRecords) -> [ReplicaID] {
        let joiningOwners = cluster.operations.open.filter {
            $0.record.kind.bringsReplica
                && cluster.isCreated(by: $0.record, isConfirmed: $0.isConfirmed)
        }
        let placements =
            joiningOwners.map(\.record.new) + cluster.groups.elements.flatMap(\.createdOthers)
        return placements.filter { $0.node == node }.map(\.replica)
    }

    /// Clears the stored report of each replica that the node should have but omits from its heartbeat (`reports`).
    /// `placed` lists the groups to check. If a missing replica was the leader, its group is marked as leaderless.
    static func observeAbsent(
        _ reports: [ReplicaReport], _ placed: [GroupID], of node: NodeID,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let present = Set(reports.map(\.replica))
        for group in placed {
            guard let status = cluster.groups[group], let index = status.placementIndex(node: node),
                !present.contains(status.record.placements[index].replica)
            else { continue }
            cluster.groups.update(group) { $0.reports[index] = nil }
            if status.leader.node == node {
                LeaderElection.loseLeader(
                    group, isLost: true, because: "it has no replica any more", &cluster, &outbox)
            }
            // The replica may have to be created, or the group may need a new leader.
            cluster.groups.attend(group)
            supervise(group, &cluster, &outbox)
        }
    }
}
