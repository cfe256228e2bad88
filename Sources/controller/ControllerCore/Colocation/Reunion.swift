// Which shard of a colocated set moves next, so that the shards that belong together are in one group again.

import KVBase

enum Reunion {
    /// A shard of a set of colocated tables, with its current and original groups.
    struct Part {
        var shard: ShardID
        var group: GroupID
        /// The groups that held the shard before rules moved it. Shards that have one of these groups in common must be
        /// moved back into one group.
        var homes: [GroupID]
        var bytes: UInt64
    }

    /// Returns the next shard move that reunites a colocated set, or nil once all shards with the same original group
    /// are in one group again. The set's other shards in an affected group move too, because transactions may use them
    /// together.
    static func nextMove(among parts: [Part]) -> (shard: ShardID, to: GroupID)? {
        // For look-up only.
        let groupOfHome = Dictionary(parts.flatMap { part in part.homes.map { ($0, part.group) } })
        { first, _ in first }
        guard
            let spread = parts.first(where: { part in
                part.homes.contains { groupOfHome[$0] != part.group }
            })
        else { return nil }
        let connected = connected(to: spread, among: parts)
        // The heaviest group copies the least, and stays the heaviest as shards arrive.
        let weights = Dictionary(connected.map { ($0.group, $0.bytes + 1) }, uniquingKeysWith: +)
        guard let target = weights.max(by: { ($0.value, $1.key) < ($1.value, $0.key) })?.key else {
            return nil
        }
        let homes = Set(connected.filter { $0.group == target }.flatMap(\.homes))
        let away = connected.filter { $0.group != target }
        // The shards that connect a group to the target leave it last.
        let next = away.first { homes.isDisjoint(with: $0.homes) } ?? away.first
        return next.map { ($0.shard, target) }
    }

    /// Returns the shards in `parts` that have an original or current group in common with `first`, directly or through
    /// other shards.
    private static func connected(to first: Part, among parts: [Part]) -> [Part] {
        var found = [first]
        while true {
            let (homes, groups) = (Set(found.flatMap(\.homes)), Set(found.map(\.group)))
            let wider = parts.filter {
                !homes.isDisjoint(with: $0.homes) || groups.contains($0.group)
            }
            if wider.count == found.count { return wider }
            found = wider
        }
    }
}
