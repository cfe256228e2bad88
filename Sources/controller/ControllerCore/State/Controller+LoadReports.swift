// Handles the load and the progress of moving shards that heartbeats report.

import BalanceCore
import KVBase
import ShardCore

extension Controller {
    /// Exposes the balancer's smoothed loads and its budget.
    public var balancer: Balancer { rules.balancing.balancer }

    /// Nodes that stay busy, the busiest first. Unlike the balancer's list, this respects a set `split.rate`.
    public var overloads: [Overload] { rules.balancing.overloads }

    /// Empty unless `split.rate` is set.
    public var hotGroups: [HotGroup] { balancer.hotGroups }

    /// Records the load that a node reports for the groups that it leads or owns.
    mutating func observe(_ report: LoadReport, of node: NodeID, now: Instant) {
        // The CPU time of copies says nothing about requests.
        if let timings = report.timings, operations.open.allSatisfy(\.isProposed) {
            prices.add(timings, now: now)
        }
        let load = report.priced(at: prices.price)
        let led = load.groups.filter { groups[$0.group]?.leader.node == node }
        let owned = load.groups.filter { groups[$0.group]?.record.isRaftGroup == false }
        let own = LoadReport(
            groups: led,
            shards: load.shards.filter { report in
                guard let group = shards[report.shard].flatMap({ groups[$0.group] }) else {
                    return false
                }
                return group.leader.node == node
                    || owned.contains { $0.group == group.record.id }
            }, transactionalTables: load.transactionalTables)
        loads.take(own, of: node, now: now) { shard in
            let leader = shards[shard].flatMap { groups[$0.group]?.leader.node }
            return leader != nil && leader != node
        }
        for group in owned {
            let named = own.shards.filter { shards[$0.shard]?.group == group.group }
            loads.share(group, named, of: node, now: now)
        }
        observe(load.heat, of: node)
    }

    /// Records reported copy progress and digests, and wakes the operations that wait for them.
    mutating func observeMoves(_ heartbeat: NodeHeartbeat, of node: NodeID) {
        for var report in heartbeat.copies {
            // An owner that resumes a restore starts a little earlier, which must not count as a new copy.
            if owners[report.shard] != nil, !report.isWhole, let last = shards.copies[report.shard]
            {
                report.bytes = max(report.bytes, last.bytes)
                report.records = max(report.records, last.records)
            }
            // Without a leader any owner may be told to restore it.
            guard let shard = shards[report.shard], let group = groups[shard.group],
                group.record.isRaftGroup ? group.leader.node == node : shard.state == .creating,
                shards.take(report)
            else { continue }
            touchMove(of: report.shard)
        }
        for digest in heartbeat.digests {
            if shards.take(digest) { touchMove(of: digest.shard) }
        }
    }

    private mutating func touchMove(of shard: ShardID) {
        if !pendingDeletions.former.isEmpty { pendingDeletions.formerLookAt = .origin }
        guard let status = operations.working(on: shard), !status.isStoring else { return }
        operations.wake(status.record.id)
    }
}
