import KVBase
import ShardCore

/// Chooses the groups for a restored table. Transactions need the shards of a colocated set in one group.
struct RestorePlacement {
    let tables: Tables
    let shards: Shards
    let operations: Operations
    /// The setting `split.bytes`. A table above this size may not fit into one group.
    let splitBytes: UInt64
    let capacity: (GroupID) -> GroupCapacity?

    /// Returns the groups for the table's shards: a single group if the table should stay in one and fits there, and
    /// otherwise all `candidates`.
    func groups(
        among candidates: [GroupID], tableBytes: UInt64, joining set: RestoredColocation?,
        servesTransactions: Bool
    ) -> [GroupID] {
        if let set, let group = group(for: set, tableBytes: tableBytes, among: candidates) {
            return [group]
        }
        guard servesTransactions, tableBytes <= splitBytes, let group = emptiest(of: candidates)
        else { return candidates }
        return [group]
    }

    /// Returns the group in which the table joins its colocated tables, or nil if it need not join them or no group has
    /// room. With nil, the records are restored wherever they fit, and a set that stays apart is reported as a finding.
    private func group(
        for set: RestoredColocation, tableBytes: UInt64, among candidates: [GroupID]
    ) -> GroupID? {
        let incoming = incomingRestoreBytes()
        func hasSpace(_ id: GroupID, for bytes: UInt64) -> Bool {
            capacity(id)?.hasSpace(for: bytes + incoming[id, default: 0])
                ?? (bytes <= splitBytes)
        }
        func freeSpace(_ id: GroupID) -> UInt64 {
            let reported = capacity(id)?.freeSpace ?? 0
            return reported - min(reported, incoming[id, default: 0])
        }
        let preferred = candidates.first { $0 == set.preferredGroup }
        guard set.needsOneGroup else {
            // A small table still joins a colocated table, at no cost to the tables that are spread over groups.
            guard let preferred, tableBytes <= splitBytes,
                hasSpace(preferred, for: tableBytes)
            else { return nil }
            return preferred
        }
        // The partners that came first count as reported or incoming bytes of their group already.
        let earlier = restoredBytes(of: set.presentPartners)
        let outstanding = max(tableBytes, set.bytes - min(set.bytes, earlier))
        if let preferred, hasSpace(preferred, for: outstanding) { return preferred }
        let fitting = candidates.filter { hasSpace($0, for: set.bytes) }
        let most = fitting.map { freeSpace($0) }.max()
        return emptiest(of: fitting.filter { freeSpace($0) == most })
    }

    /// Returns the total size that the latest restores of these tables were planned with.
    private func restoredBytes(of ids: [TableID]) -> UInt64 {
        var planned: [TableID: UInt64] = [:]
        for status in operations.elements {
            if let work = status.record.restore { planned[work.table] = work.bytes }
        }
        return ids.reduce(UInt64(0)) { $0 + planned[$1, default: 0] }
    }

    /// Returns the bytes that running restores will add to the reported size of each group.
    private func incomingRestoreBytes() -> [GroupID: UInt64] {
        var incoming: [GroupID: UInt64] = [:]
        let works = operations.open.compactMap { $0.record.restore }
        var parts: [TableID: [Shard]] = [:]
        for work in works { parts[work.table] = [] }
        for shard in shards.elements { parts[shard.table]?.append(shard) }
        for work in works {
            // Its shards are known only once they are stored.
            if let group = tables.colocated.reservation(of: work.table)?.group {
                incoming[group, default: 0] += work.bytes
                continue
            }
            let own = parts[work.table] ?? []
            let reported = own.reduce(UInt64(0)) { $0 + (shards.size(of: $1.id)?.bytes ?? 0) }
            let missing = work.bytes - min(work.bytes, reported)
            for shard in own { incoming[shard.group, default: 0] += missing / UInt64(own.count) }
        }
        return incoming
    }

    private func emptiest(of groups: [GroupID]) -> GroupID? {
        groups.min { shards.count(in: $0) < shards.count(in: $1) }
    }
}
