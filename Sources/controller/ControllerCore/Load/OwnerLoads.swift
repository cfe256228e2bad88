// The load of a quorum group, summed from its owners' reports. Each owner counts a part of the requests.

import KVBase
import ShardCore

struct OwnerLoads: Sendable {
    private struct Part: Sendable {
        var node: NodeID
        var at: Instant
        var group: GroupLoad
        var shards: [ShardLoad]
    }

    private var parts = SortedRecords<NodeID, Part>()

    /// Replaces the node's previous report, and drops other reports that are older than `ageMax`.
    mutating func observe(
        _ group: GroupLoad, _ shards: [ShardLoad], of node: NodeID, now: Instant,
        ageMax: Nanoseconds
    ) {
        parts.set(Part(node: node, at: now, group: group, shards: shards), for: node)
        for old in parts.elements where now - old.at > ageMax { parts.remove(old.node) }
    }

    func total(of group: GroupID) -> GroupLoad {
        let reported = parts.elements.map(\.group)
        return GroupLoad(
            group: group, reads: Self.sum(reported.map(\.reads)),
            writes: Self.sum(reported.map(\.writes)),
            cost: reported.reduce(.zero) { $0 + $1.cost })
    }

    /// The load of each shard, summed over its owners, in order of shard ID. Each key distribution comes from the
    /// shard's busiest owner.
    var shards: [ShardLoad] {
        let reported = parts.elements.flatMap(\.shards).sorted {
            ($0.shard, $1.operations) < ($1.shard, $0.operations)
        }
        return reported.reduce(into: []) { totals, load in
            guard let last = totals.last, last.shard == load.shard else {
                return totals.append(load)
            }
            totals[totals.count - 1].reads = Self.sum([last.reads, load.reads])
            totals[totals.count - 1].writes = Self.sum([last.writes, load.writes])
            totals[totals.count - 1].cost += load.cost
        }
    }

    private static func sum(_ rates: [UInt32]) -> UInt32 {
        UInt32(clamping: rates.reduce(UInt64(0)) { $0 + UInt64($1) })
    }
}
