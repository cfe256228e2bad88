import KVBase
import ShardCore

/// Keeps nodes in maintenance until an operator ends it or its time expires. During maintenance, leaders are moved off
/// the node, no replica is placed on it, and repair does not replace its replicas.
struct MaintenanceWindows: Sendable {
    /// When each stored maintenance ends, in Unix milliseconds by the previous controller's clock. `resume` empties it.
    private var inherited: [(node: NodeID, until: UInt64)]
    /// The previous controller's last stored wall-clock reading, in Unix milliseconds, or nil if it is unknown.
    private let clockBefore: UInt64?
    private var storeAt = Instant.origin

    init(_ durable: DurableState) {
        inherited = durable.maintenances
        clockBefore = durable.clockMark?.term == durable.term ? durable.clockMark?.shown : nil
    }

    /// The maximum number of leadership transfers requested for one node in one pass, which runs once a second.
    private static let transfersMax = 64
    private static let maintenanceMax = Nanoseconds.seconds(7 * 86_400)
    /// How often the wall clock is stored while a node is in maintenance. This must be well below
    /// `ClockCheckpoint.stepMax`.
    private static let storeInterval = Nanoseconds.seconds(10)

    mutating func begin(
        of name: String, for time: Nanoseconds, _ request: RequestID,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        guard time >= .seconds(1), time <= Self.maintenanceMax else {
            throw DatabaseError(.refused, "the maintenance duration must be from 1s to 7d")
        }
        guard cluster.clock != nil else {
            throw DatabaseError(.unavailable, "the controller has just started; retry")
        }
        let id = node.record.id
        // A node's own reports of unreachable peers may be its own fault.
        let unreached = cluster.unreachedNodes(now: cluster.now).filter {
            $0.by != nil && $0.by != name
        }
        for group in node.groups {
            try checkAvailable(group, without: id, unreached: unreached.map(\.node.id), cluster)
        }
        // Stop relying on the node at once. Any later decision is stored after this one.
        cluster.nodes.update(id) { $0.maintenanceEnd = cluster.now + time }
        var transaction = MetadataTransaction()
        putEndTimes(into: &transaction, cluster, outbox)
        outbox.decide(
            .maintenanceStarted(node: name, duration: RuntimeSetting.written(time)),
            detail: ": \(OperationRecord.operatorReason); leaders to transfer: \(node.leaders)",
            nodes: [id], in: cluster)
        outbox.store(transaction, then: .nodeChanged(.maintenance, request))
    }

    func end(
        of name: String, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        guard node.isInMaintenance else {
            throw DatabaseError(.refused, "\(name) is not in maintenance")
        }
        close(for: node, OperationRecord.operatorReason, request, &cluster, &outbox)
    }

    /// Ends expired maintenances, and moves leaders off nodes in maintenance. Runs only once a second, because a
    /// transfer blocks writes for up to half a second.
    mutating func tick(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        for node in cluster.nodes.elements {
            if node.maintenanceEnd.map({ cluster.now >= $0 }) ?? false {
                close(for: node, "the maintenance window expired", nil, &cluster, &outbox)
            } else if node.isInMaintenance, node.wasWiped {
                close(for: node, "it restarted without its data", nil, &cluster, &outbox)
            } else if node.isInMaintenance, node.leaders > 0, node.isLive {
                transferLeaders(of: node, &cluster, &outbox)
            }
        }
        guard cluster.now >= storeAt, cluster.clock != nil,
            cluster.nodes.elements.contains(where: \.isInMaintenance)
        else { return }
        var transaction = MetadataTransaction()
        putEndTimes(into: &transaction, cluster, outbox)
        outbox.store(transaction, then: .nothing)
    }

    // MARK: The remaining time

    /// Adds the end times of all maintenance windows to the transaction, with a `ClockCheckpoint`. They are stored as
    /// wall-clock times.
    private mutating func putEndTimes(
        into transaction: inout MetadataTransaction, _ cluster: ClusterRecords, _ outbox: Outbox
    ) {
        let now = cluster.now
        let clock = cluster.wallClock(now)
        for node in cluster.nodes.elements {
            guard let end = node.maintenanceEnd else { continue }
            transaction.put(StoreKey.maintenance(node.record.id)) {
                $0.write(clock + (end - now).count / 1_000_000)
            }
        }
        transaction.changes.append(ClockCheckpoint(shown: clock, term: outbox.term).change)
        storeAt = now + Self.storeInterval
    }

    /// Resumes each maintenance inherited from the previous controller with its remaining time. If `clock` (Unix
    /// milliseconds) is far from that controller's last stored reading, the clock was set or no controller was active,
    /// and the gap does not count as elapsed time.
    mutating func resume(at clock: UInt64, _ cluster: inout ClusterRecords) {
        let before = clockBefore ?? clock
        let isSet = max(clock, before) - min(clock, before) > ClockCheckpoint.stepMax
        for (id, until) in inherited {
            let left = until - min(until, isSet ? before : clock)
            cluster.nodes.update(id) {
                $0.maintenanceEnd =
                    cluster.now + .milliseconds(min(left, Self.maintenanceMax.count / 1_000_000))
            }
        }
        inherited = []
    }

    // MARK: Its end

    private func close(
        for node: NodeStatus, _ reason: String, _ request: RequestID?,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = node.record.id
        outbox.decide(
            .maintenanceEnded(node: node.record.name, reason: reason), nodes: [id], in: cluster)
        // Any later decision is stored after this one.
        cluster.nodes.update(id) { $0.maintenanceEnd = nil }
        outbox.store(
            .delete(key: StoreKey.maintenance(id)), then: .nodeChanged(.maintenance, request))
    }

    /// Checks that the group stays available without the node: it needs a majority of up-to-date
    /// replicas, and as many as its quorum tables require.
    private func checkAvailable(
        _ id: GroupID, without node: NodeID, unreached: [NodeID], _ cluster: ClusterRecords
    ) throws(DatabaseError) {
        guard let group = cluster.groups[id] else { return }
        let placements = group.record.placements
        let others = placements.indices.filter { placements[$0].node != node }
        let remedies = others.compactMap {
            remedy(for: $0, in: group, unreached: unreached, cluster)
        }
        guard others.count - remedies.count < cluster.replicasNeeded(by: group) else { return }
        throw DatabaseError(
            .refused,
            "group \(id) would have \(others.count - remedies.count) of \(placements.count) replicas left; "
                + (remedies.isEmpty
                    ? "drain the node instead: " + Shell.kvctl("node drain", cluster.name(node))
                    : "first " + remedies.joined(separator: " and ")))
    }

    /// Returns what an operator must do before the replica at `index` counts as available, or nil if it does already.
    private func remedy(
        for index: Int, in group: GroupStatus, unreached: [NodeID], _ cluster: ClusterRecords
    ) -> String? {
        let placement = group.record.placements[index]
        let name = cluster.name(placement.node)
        if cluster.nodes[placement.node]?.isInMaintenance == true {
            return "end the maintenance of \(name) with \(Self.endCommand(for: name))"
        }
        guard let node = cluster.nodes[placement.node], node.isLive, node.hasReported else {
            return "bring back \(name)"
        }
        if unreached.contains(placement.node) { return "restore connectivity to \(name)" }
        switch group.reports[index]?.state {
        case .active where cluster.isUpToDate(placement.replica): return nil
        case .failed: return "repair its replica on \(name), see kvctl doctor"
        case nil where group.createdMask & (1 << index) != 0:
            return "repair its lost replica on \(name), see kvctl doctor"
        case .active, .restoring, nil:
            return "wait until \(name) has caught up, with kvctl cluster wait"
        }
    }

    /// Returns the command that ends the node's maintenance.
    static func endCommand(for name: String) -> String {
        Shell.kvctl("node maintenance", name, flags: ["--end"])
    }

    /// Asks the node's leaders to transfer to the followers whose nodes lead the fewest groups.
    private func transferLeaders(
        of node: NodeStatus, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var count = 0
        for id in node.groups where count < Self.transfersMax {
            guard let group = cluster.groups[id], group.leader.node == node.record.id,
                group.isServing,
                let index = group.placementIndex(node: node.record.id),
                let leading = group.reports[index]
            else { continue }
            // A slow leader is better than one that is about to be stopped.
            let acceptsSlow =
                node.isInMaintenance
                && !group.record.placements.contains { member in
                    cluster.nodes[member.node].map {
                        $0.isFit(disk: member.disk) && !$0.isInMaintenance
                    }
                        == true
                }
            var best: (rank: (Int, Int), placement: Placement)?
            for (index, placement) in group.record.placements.enumerated() {
                guard let to = cluster.nodes[placement.node],
                    to.isFit(disk: placement.disk)
                        || acceptsSlow && to.isLive
                            && to.degradation(onDisk: placement.disk)?.isFull != true,
                    !to.isInMaintenance,
                    let report = group.reports[index], report.role == .follower,
                    report.state == .active, report.lastIndex >= leading.commit,
                    node.hears(placement.replica)
                else { continue }
                let rank = (to.probation.isActive ? 1 : 0, to.expectedLeaders)
                if best.map({ rank < $0.rank }) ?? true { best = (rank, placement) }
            }
            guard let best else { continue }
            count += 1
            LeaderElection.transferLeader(
                of: id, to: best.placement.node,
                because: "it is in maintenance",
                &cluster, &outbox)
        }
    }
}
