import KVBase
import ShardCore

/// Decides what follows when a transaction needed two shards in one group. A value serves one report of a router.
struct Separation {
    enum Remedy {
        /// The shards are in one group.
        case notNeeded
        case leaveApart
        /// Moves back what rules have separated, or what an operator has declared to belong together.
        case reunite
        /// Brings two sets of tables into one group, whoever placed them.
        case gather
    }

    /// Whether this report has caused a scan of all shards. It may cause only one.
    private var hasScanned = false

    mutating func remedy(for first: Shard, _ second: Shard, _ cluster: inout ClusterRecords)
        -> Remedy
    {
        guard first.group != second.group else { return .notNeeded }
        let (one, other) = (cluster.tables[first.table], cluster.tables[second.table])
        if let one = one?.colocation, let other = other?.colocation, one.isDeclared,
            other.isDeclared, one.set == other.set
        {
            return .reunite
        }
        let tables = Set([first.table, second.table]).sorted()
        // A stray transaction moves nothing.
        guard cluster.rules.reunion.refusals.record(tables, now: cluster.now) else {
            return .leaveApart
        }
        if cluster.home(of: first) == cluster.home(of: second) { return .reunite }
        guard let one, let other, one.id != other.id, GroupKind(one) == GroupKind(other),
            !hasScanned
        else { return .leaveApart }
        hasScanned = true
        cluster.rules.reunion.refusals.restart(tables)
        guard let bytes = Self.bytesToGather(first, second, cluster) else { return .leaveApart }
        return bytes <= cluster.runtime[.mergeBytes] ? .gather : .leaveApart
    }

    /// Returns the bytes that must move to bring the tables of both shards, and those colocated with them, into one
    /// group. Returns nil if a size is unknown, or if some table is in a third group or was spread, by an operator or
    /// its creator.
    private static func bytesToGather(_ first: Shard, _ second: Shard, _ cluster: ClusterRecords)
        -> UInt64?
    {
        let members = Set(
            [first.table, second.table].flatMap {
                cluster.tables.colocated.memberIDs(with: $0) + [$0]
            })
        // Both for look-up only.
        var bytes: [GroupID: UInt64] = [first.group: 0, second.group: 0]
        var groups: [TableID: GroupID] = [:]
        for shard in cluster.shards.elements where members.contains(shard.table) {
            guard
                groups.updateValue(shard.group, forKey: shard.table) ?? shard.group == shard.group,
                let total = bytes[shard.group], let size = cluster.shards.size(of: shard.id)
            else { return nil }
            bytes[shard.group] = total + size.bytes
        }
        return bytes.values.min()
    }
}
