import KVBase
import LoadHistory
import ShardCore

/// Records the load, the shard sizes and the progress of copies that nodes and routers report.
struct LoadRecorder: Sendable {
    private var minute = HeatMinute()

    /// Records the load that a node reports for the groups that it leads or owns.
    mutating func observe(_ report: LoadReport, of node: NodeID, _ cluster: inout ClusterRecords) {
        let now = cluster.now
        // The CPU time of copies says nothing about requests.
        if let timings = report.timings,
            cluster.operations.open.allSatisfy({ $0.isProposed || $0.record.isPeriodicVerification }
            )
        {
            cluster.prices.add(timings, now: now)
        }
        let load = report.priced(at: cluster.prices.price)
        let led = load.groups.filter { cluster.groups[$0.group]?.leader.node == node }
        let owned = load.groups.filter { cluster.groups[$0.group]?.record.isRaftGroup == false }
        let own = LoadReport(
            groups: led,
            shards: load.shards.filter { report in
                guard let group = cluster.shards[report.shard].flatMap({ cluster.groups[$0.group] })
                else {
                    return false
                }
                return group.leader.node == node
                    || owned.contains { $0.group == group.record.id }
            })
        cluster.loads.observe(own, of: node, now: now) { shard in
            let leader = cluster.shards[shard].flatMap { cluster.groups[$0.group]?.leader.node }
            return leader != nil && leader != node
        }
        for group in owned {
            let named = own.shards.filter { cluster.shards[$0.shard]?.group == group.group }
            cluster.loads.share(group, named, of: node, now: now)
        }
        countHeat(load.heat, of: node, cluster)
    }

    /// Records reported copy progress and digests, and wakes the operations that wait for them.
    func observeMoves(_ heartbeat: NodeHeartbeat, of node: NodeID, _ cluster: inout ClusterRecords)
    {
        for var report in heartbeat.copies {
            // An owner that resumes a restore starts a little earlier, which must not count as a new copy.
            if cluster.owners[report.shard] != nil, !report.isWhole,
                let last = cluster.shards.copies[report.shard]
            {
                report.bytes = max(report.bytes, last.bytes)
                report.records = max(report.records, last.records)
            }
            // A quorum group has no leader, so any owner may be restoring the shard.
            guard let shard = cluster.shards[report.shard], let group = cluster.groups[shard.group],
                group.record.isRaftGroup ? group.leader.node == node : shard.state == .creating,
                cluster.shards.observe(report)
            else { continue }
            wakeMove(of: report.shard, &cluster)
        }
        for digest in heartbeat.digests {
            let isNew = cluster.shards.digests[digest.shard]?.contains(digest) != true
            guard cluster.shards.observe(digest) else { continue }
            wakeMove(of: digest.shard, &cluster)
            if isNew, let status = cluster.operations.working(on: digest.group), status.isComparing
            {
                cluster.operations.wake(status.record.id)
            }
        }
        // A voter that catches up from a snapshot becomes a copy of another replica.
        for report in heartbeat.replicas where report.state == .restoring {
            guard cluster.formatVersion >= .replicaComparisons,
                cluster.groups[report.group]?.placementIndex(replica: report.replica) != nil
            else { continue }
            cluster.record(.unconfirmed(report.replica, .all), in: report.group)
        }
    }

    private func wakeMove(of shard: ShardID, _ cluster: inout ClusterRecords) {
        if !cluster.pendingDeletions.former.isEmpty {
            cluster.pendingDeletions.formerSweepAt = .origin
        }
        guard let status = cluster.operations.working(on: shard), !status.isStoring else { return }
        cluster.operations.wake(status.record.id)
    }

    /// Records a size that a leader measured, unless the shard has changed since.
    func observeSize(_ report: ShardReport, _ cluster: inout ClusterRecords) {
        // The new shard of a split may be measured before the split is stored.
        guard
            cluster.shards[report.shard] != nil
                || cluster.operations.working(on: report.shard) != nil,
            cluster.shards.observe(report)
        else { return }
        cluster.rules.largeShards.observe(report, bytesMax: cluster.runtime[.splitBytes])
    }

    /// Adds a node's recent load to the load history, including that of shards which it no longer leads.
    private mutating func countHeat(_ heat: [ShardHeat], of node: NodeID, _ cluster: ClusterRecords)
    {
        for report in heat {
            guard let shard = cluster.shards[report.shard] else { continue }
            minute.add(report.heat, to: shard, of: .node(node))
        }
    }

    /// Counts the recent load that a router reports for its clients.
    mutating func countClientHeat(
        _ clients: [ClientHeat], _ cluster: ClusterRecords, _ outbox: Outbox
    ) {
        guard outbox.isActive else { return }
        for client in clients {
            for report in client.shards {
                minute.add(report.heat, to: cluster.shards[report.shard], of: .client(client.name))
            }
        }
    }

    mutating func emitHeat(at clock: UInt64, _ cluster: ClusterRecords, _ outbox: inout Outbox) {
        guard outbox.isActive else { return }
        let count = minute.advance(to: clock, now: cluster.now) { id in
            cluster.tables[id].map {
                HeatTable(id: id, name: $0.name, partitioning: $0.partitioning)
            }
        }
        if let count { outbox.emit(.heat(count)) }
    }
}
