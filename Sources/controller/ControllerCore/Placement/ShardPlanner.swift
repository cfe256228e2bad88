// Which groups take the shards of a new table.

import KVBase
import ShardCore

/// Spreads the shards of a table over groups.
enum ShardPlanner {
    /// The group of each of `count` shards of a RANGE table: the one with the fewest shards so far.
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

    /// The group of each virtual range of a HASH table. Every group gets its even share, give or take
    /// one; a range stays with its group of `current` as long as that group's share has room, so a
    /// new group takes over only its share and nothing moves between the old ones. Ranges without a
    /// group go by highest random weight, which mixes neighbours.
    static func assign(virtualRanges: Int, groups: [GroupID], current: [GroupID?] = [])
        -> [GroupID]
    {
        precondition(!groups.isEmpty)
        let sorted = groups.sorted()
        let base = virtualRanges / sorted.count
        var extra = virtualRanges % sorted.count
        // The groups that hold most now get the shares that are one larger.
        let held = sorted.map { group in current.count { $0 == group } }
        var room = [Int](repeating: base, count: sorted.count)
        for index in sorted.indices.sorted(by: { (held[$1], $0) < (held[$0], $1) }) where extra > 0
        {
            room[index] += 1
            extra -= 1
        }
        var assignment = [GroupID?](repeating: nil, count: virtualRanges)
        for range in 0..<min(current.count, virtualRanges) {
            guard let group = current[range], let index = sorted.firstIndex(of: group),
                room[index] > 0
            else { continue }
            room[index] -= 1
            assignment[range] = group
        }
        return assignment.indices.map { range in
            if let group = assignment[range] { return group }
            var best: (weight: UInt64, index: Int)?
            for index in sorted.indices where room[index] > 0 {
                let weight = SeededRandom.mix(
                    UInt64(sorted[index].rawValue) << 32 | UInt64(range) &+ 0x9E37_79B9)
                if best == nil || weight > best!.weight { best = (weight, index) }
            }
            guard let best else {
                preconditionFailure("internal error: the planned shard counts do not add up")
            }
            room[best.index] -= 1
            return sorted[best.index]
        }
    }
}
