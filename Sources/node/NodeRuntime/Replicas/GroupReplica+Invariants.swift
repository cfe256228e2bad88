// What must hold of each batch of applied entries.

import KVBase
import NodeCore
import ShardCore

extension GroupReplica {
    /// Call before the batch is committed. `next`: the group's state after it.
    func checkTransition(to next: GroupState) {
        invariant(next.floor >= store.state.floor, "the sequencer floor never falls")
        invariant(
            allShards(in: next) { $1.shard.epoch >= $0.shard.epoch }, "a shard's epoch never falls")
        invariant(
            allShards(in: next) { $1.shard.epoch != $0.shard.epoch || $1.mayFollow($0) },
            "within an epoch a fence is final, and an import only advances")
    }

    private func allShards(
        in next: GroupState, satisfy holds: (_ before: OwnedShard, _ after: OwnedShard) -> Bool
    ) -> Bool {
        next.shards.elements.allSatisfy { after in
            // An unsafe recovery may give a shard's id to the remainder of an older one.
            if case .fenced(to: GroupID.none, _, _) = after.phase { return true }
            return store.state.shards[after.shard.id].map { holds($0, after) } ?? true
        }
    }
}

extension OwnedShard {
    fileprivate func mayFollow(_ earlier: OwnedShard) -> Bool {
        switch (earlier.phase, phase) {
        case (.owned, .fenced(_, _, let isWhole)): isWhole
        case (.importing(let source, _, _), .fenced(let target, _, let isWhole)):
            source == .group(target) && !isWhole
        case (.importing(_, _, let from), .importing(_, _, let to)):
            CopyPosition(from) <= CopyPosition(to)
        default: phase == earlier.phase
        }
    }
}
