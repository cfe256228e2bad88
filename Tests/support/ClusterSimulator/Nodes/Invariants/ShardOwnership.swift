// Invariants of the shards that all groups hold together.

import KVBase
import NodeCore
import ShardCore

@testable import SimulationKit

struct ShardOwnership {
    private struct Tenure: Hashable {
        var shard: ShardID
        var epoch: Epoch
    }

    private var holdings: [(group: GroupID, owned: OwnedShard)] = []
    private var owners: [Tenure: GroupID] = [:]
    private var droppedTables: Set<TableID> = []

    /// Its shards may disappear in any order.
    mutating func didDrop(_ table: TableID) { droppedTables.insert(table) }

    /// `shards`: as of the newest entry that any replica of the group has applied.
    mutating func update(_ group: GroupID, shards: [OwnedShard]) throws(Violation) {
        let former = holdings.filter { $0.group == group }.map(\.owned.shard)
        holdings.removeAll { $0.group == group }
        for owned in shards {
            try checkExclusive(owned, in: group)
            holdings.append((group, owned))
        }
        for shard in former where !droppedTables.contains(shard.table) {
            let held = holdings.map(\.owned.shard).filter { $0.table == shard.table }.map(\.range)
            guard shard.range.without(held).isEmpty else {
                throw Violation(
                    description: "no group holds the keys of shard \(shard.id) any more")
            }
        }
        for (group, owned) in holdings where !droppedTables.contains(owned.shard.table) {
            try checkSource(of: owned, in: group)
        }
    }

    private mutating func checkExclusive(_ owned: OwnedShard, in group: GroupID) throws(Violation) {
        let shard = owned.shard
        for (holder, other) in holdings
        where other.shard.table == shard.table && other.shard.range.overlaps(shard.range) {
            guard holder == group || owned.isWritable && other.isWritable else { continue }
            throw Violation(
                description: "shard \(shard.id) overlaps shard \(other.shard.id) of group \(holder)"
            )
        }
        let tenure = Tenure(shard: shard.id, epoch: shard.epoch)
        if owned.isWritable, let other = owners.updateValue(group, forKey: tenure), other != group {
            throw Violation(
                description: "group \(other) also owned shard \(shard.id) at epoch \(shard.epoch)")
        }
    }

    private func checkSource(of owned: OwnedShard, in group: GroupID) throws(Violation) {
        guard case .importing(.group(let source), _, .some) = owned.phase,
            !holdings.contains(where: { $0.group == source && $0.owned.shard.id == owned.shard.id })
        else { return }
        throw Violation(
            description:
                "group \(group) still copies shard \(owned.shard.id), which group \(source) has released"
        )
    }
}

extension OwnedShard {
    var isWritable: Bool { if case .fenced = phase { false } else { true } }
}
