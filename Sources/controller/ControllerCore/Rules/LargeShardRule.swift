// The rule for shards with more bytes than `split.bytes`: cut them in the middle, and move one half
// where another group has clearly less.

import KVBase
import ShardCore

struct LargeShardRule: Rule {
    /// The shards that exceed `split.bytes`, sorted.
    private(set) var shards: [ShardID] = []

    /// Adds the reported shard to `shards` if its size exceeds `bytesMax`, and otherwise removes it.
    mutating func observe(_ report: ShardReport, bytesMax: UInt64) {
        if report.bytes > bytesMax {
            shards.insert(inOrder: report.shard)
        } else if !shards.isEmpty {
            shards.removeAll { $0 == report.shard }
        }
    }

    /// Rebuilds `shards` from the latest size reports, after `split.bytes` has changed to `bytesMax`.
    mutating func rescan(_ all: Shards, bytesMax: UInt64) {
        shards = all.reports.elements.filter { $0.bytes > bytesMax }.map(\.shard).sorted()
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        shards.removeAll { cluster.shards[$0] == nil }
        guard cluster.mode(of: .largeShard) != .off else { return [] }
        // One plan per evaluation: each walks over all shards.
        for id in shards {
            guard let shard = cluster.shards[id], let report = cluster.shards.count(of: shard),
                cluster.hasFreeSlot(.largeShard),
                !cluster.isRefused(.largeShard, .shard(id)),
                cluster.operations.working(on: id) == nil,
                !cluster.operations.isBusy(shard.group), cluster.serving(shard.group) != nil,
                !cluster.isProposed(.largeShard, where: { $0.work?.shard == id }),
                let table = cluster.tables[shard.table], table.state == .active
            else { continue }
            let reason =
                "\(cluster.title(of: shard)) has \(quantity(report.bytes)), more than "
                + RuntimeSetting.splitBytes.write(cluster.runtime[.splitBytes])
            do throws(DatabaseError) {
                let plan = try planSplit(of: shard, table, report, in: cluster)
                return [Proposal(action: .shards(plan), origin: .largeShard, reason: reason)]
            } catch {
                return [
                    Proposal(
                        action: .refusal(.shard(id)), origin: .largeShard,
                        reason: "\(reason); \(error.message)")
                ]
            }
        }
        return []
    }

    /// Returns why a split that this rule proposed is no longer needed, or nil if it still is. The shard must have
    /// shrunk to four fifths of `split.bytes`, so that proposals do not flap.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .largeShard, proposed.kind == .split,
            cluster.capacity(of: proposed.group)?.isLarge != true,
            let bytes = proposed.work.flatMap({ cluster.shards.reports[$0.shard]?.bytes }),
            bytes <= cluster.runtime[.splitBytes] / 5 * 4
        else { return nil }
        return "it has \(quantity(bytes)) now"
    }

    private func planSplit(
        of shard: Shard, _ table: Table, _ report: ShardReport, in cluster: any ClusterView
    ) throws(DatabaseError) -> ShardPlan {
        guard cluster.keyspace.allowsCut(of: shard) else {
            throw DatabaseError(.refused, cluster.keyspace.reason(keeping: shard.table))
        }
        if let id = cluster.stopped(
            .largeShard, now: cluster.now, where: { $0.work?.names(shard.id) == true })
        {
            throw DatabaseError(.refused, "the operator stopped operation \(id) on it")
        }
        let quiet = cluster.runtime.time(.splitQuiet)
        if !cluster.isPast(cluster.histories[shard.id]?.joinedAt ?? 0, by: quiet, now: cluster.now)
        {
            throw DatabaseError(
                .refused,
                "it was merged less than \(RuntimeSetting.splitQuiet.write(quiet.count)) ago")
        }
        guard report.middle != nil || table.partitioning != .range else {
            throw DatabaseError(.refused, "its leader found no split key")
        }
        let mayMove = cluster.keyspace.allowsSplit(of: shard)
        var plan = try cluster.shardPlanner.plan(
            split: SplitRequest(
                table: table.name, shard: shard.id,
                at: table.partitioning == .range ? report.middle : nil,
                to: mayMove
                    ? smallerGroup(
                        for: table, than: shard.group, half: report.bytes / 2, in: cluster) : nil
            ),
            now: cluster.now)
        plan.grounds =
            "the key \(cluster.keyText(plan.work.cut ?? [], of: table.id)) halves its bytes"
            + (plan.moves
                ? ""
                : mayMove
                    ? "; no other group holds significantly less data, so both halves stay"
                    : "; the table serves transactions, so both halves stay")
        return plan
    }

    /// Returns the group with the fewest bytes that has room for the moving half of a shard (`half` bytes). Returns nil
    /// if there is none, or if that group would then hold more than three quarters of the source group's current bytes.
    private func smallerGroup(
        for table: Table, than source: GroupID, half: UInt64, in cluster: any ClusterView
    ) -> MoveTarget? {
        let best = cluster.groupsWithSpace(for: half, of: table, except: source)
            .map { (bytes: cluster.shards.bytes(in: $0.record.id), group: $0.record.id) }
            .min { $0.bytes < $1.bytes }
        guard let best, best.bytes + half <= cluster.shards.bytes(in: source) / 4 * 3 else {
            return nil
        }
        return .found(best.group)
    }
}
