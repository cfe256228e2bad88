// No group stands out from those of its kind by its size. An operator's request evens out all groups, until none
// exceeds another by half of `split.bytes`.

import KVBase

struct GroupBytesGoal: Goal {
    private typealias Sized = (id: GroupID, bytes: Int)

    let name = GoalName.groupBytes

    /// Offers shard moves from the largest group to the smallest group with the same engine and replica count, the most
    /// equalizing move first. A move must reduce the larger of the two sizes by at least an eighth of `split.bytes`.
    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        func problem(_ full: Sized, _ empty: Sized) -> String {
            "group \(full.id) holds \(source.describe(.bytes(full.bytes))), group \(empty.id) "
                + source.describe(.bytes(empty.bytes))
        }
        guard let (full, empty) = gap(in: layout, { source.obstacle(in: $0, to: name) == nil })
        else {
            guard let (full, empty) = gap(in: layout, { _ in true }),
                let obstacle = source.obstacle(in: full.id, to: name)
                    ?? source.obstacle(in: empty.id, to: name)
            else { return [] }
            return [Impasse(group: full.id, problem: problem(full, empty), obstacle: obstacle)]
        }
        func rest(_ shard: LoadedShard) -> Int {
            max(full.bytes - shard.bytes, empty.bytes + shard.bytes)
        }
        let headroom = layout.headroom(in: empty.id, forShardsOf: full.id)
        let shards = source.sizedShards(in: full.id).filter { $0.bytes <= headroom }
            .filter { rest($0) <= full.bytes - layout.policy.stepBytes }
            .sorted { (rest($0), $0.id) < (rest($1), $1.id) }
        for shard in shards where source.mayMove(shard.id, for: name) {
            let step = GoalStep(
                goal: name, action: .moveShard(shard.id, to: .group(empty.id)), group: full.id,
                reason: "\(problem(full, empty)); \(source.describe(.shard(shard.id))) has "
                    + source.describe(.bytes(shard.bytes)),
                load: shard.load, bytes: shard.bytes)
            if offer(step) == .stop { break }
        }
        return []
    }

    /// Returns the largest allowed group and the smallest one that can take its shards, if their sizes differ by more
    /// than half of `split.bytes`. Outside an operator's rebalance, the largest must also be well above the mean size,
    /// and hold most of the data of its nodes.
    private func gap(in layout: Layout, _ isAllowed: (GroupID) -> Bool) -> (Sized, Sized)? {
        let all = layout.groups.filter { $0.facts.shardBytes != nil && isAllowed($0.id) }
        func bytes(_ group: Layout.Group) -> Int { group.facts.shardBytes ?? 0 }
        // Small groups alone are no reason to copy. Each one that was formed to relieve a node would be filled with
        // cold data, although growth fills it for free. A group within `split.bytes` is easy to move and repair, and
        // one that is a small part of its nodes' data delays no repair.
        let held = DataShares(layout).bytes
        func standsOut(_ group: Layout.Group) -> Bool {
            let sizes = layout.groups.filter { $0.facts.kind == group.facts.kind }
                .compactMap(\.facts.shardBytes)
            let (mean, limit) = (sizes.reduce(0, +) / sizes.count, layout.policy.splitBytes)
            return bytes(group) > limit && bytes(group) - mean > max(limit / 4, mean / 2)
                && group.members.allSatisfy { 2 * bytes(group) > held[$0] }
        }
        guard let full = all.max(by: { bytes($0) < bytes($1) }),
            layout.policy.isRebalancing || standsOut(full),
            let empty = all.filter({ $0.facts.isComplete && $0.facts.kind == full.facts.kind })
                .filter({ layout.headroom(in: $0.id, forShardsOf: full.id) > 0 })
                .min(by: { bytes($0) < bytes($1) }),
            bytes(full) - bytes(empty) > layout.policy.splitBytes / 2
        else { return nil }
        return ((full.id, bytes(full)), (empty.id, bytes(empty)))
    }
}
