import KVBase

/// Spreads the shards of a table over groups.
enum ShardPlanner {
    /// Returns a group for each of `count` shards of a RANGE table, each time the one with the fewest shards so far.
    static func spread(count: Int, over groups: [(id: GroupID, shards: Int)]) -> [GroupID] {
        precondition(!groups.isEmpty)
        var loads = groups
        return (0..<count).map { _ in
            var best = 0
            for index in loads.indices.dropFirst()
            where (loads[index].shards, loads[index].id) < (loads[best].shards, loads[best].id) {
                best = index
            }
            loads[best].shards += 1
            return loads[best].id
        }
    }

    /// Returns the group of each virtual range of a HASH table. Every group gets an even share, give or take
    /// one. A range keeps its group in `current` while that group's share allows, so nothing moves between
    /// existing groups. The other ranges are assigned by rendezvous hashing, which mixes neighbours.
    static func assign(virtualRanges: Int, groups: [GroupID], current: [GroupID?] = [])
        -> [GroupID]
    {
        precondition(!groups.isEmpty)
        let sorted = groups.sorted()
        let base = virtualRanges / sorted.count
        var extra = virtualRanges % sorted.count
        // The groups that hold most now get the shares that are one larger.
        let held = sorted.map { group in current.count { $0 == group } }
        var openSlots = [Int](repeating: base, count: sorted.count)
        for index in sorted.indices.sorted(by: { (held[$1], $0) < (held[$0], $1) }) where extra > 0
        {
            openSlots[index] += 1
            extra -= 1
        }
        var assignment = [GroupID?](repeating: nil, count: virtualRanges)
        for range in 0..<min(current.count, virtualRanges) {
            guard let group = current[range], let index = sorted.firstIndex(of: group),
                openSlots[index] > 0
            else { continue }
            openSlots[index] -= 1
            assignment[range] = group
        }
        return assignment.indices.map { range in
            if let group = assignment[range] { return group }
            var best: (weight: UInt64, index: Int)?
            for index in sorted.indices where openSlots[index] > 0 {
                let weight = SeededRandom.mix(
                    UInt64(sorted[index].rawValue) << 32 | UInt64(range) &+ 0x9E37_79B9)
                if best == nil || weight > best!.weight { best = (weight, index) }
            }
            guard let best else {
                preconditionFailure("internal error: the planned shard counts do not add up")
            }
            openSlots[best.index] -= 1
            return sorted[best.index]
        }
    }
}
