import KVBase
import ShardCore

/// Decides the colocation of a restored table. The other tables of its set, its *partners*, are
/// found by name, because the set numbers in a backup may mean other tables in this cluster. The
/// first member to be restored chooses the number and the group.
struct RestoredColocation {
    /// The colocation to store with the restored table. It is nil if the table is restored under another name, because
    /// colocation belongs to the name.
    let colocation: Colocation?
    /// The size in bytes of the table plus the colocated tables that are restored with it.
    let bytes: UInt64
    /// The other tables of the colocated set that exist or are being restored. If the table is restored under another
    /// name, this holds the original table instead.
    let presentPartners: [TableID]
    /// Whether the colocated tables must share one group. They need not if no operator declared the colocation and they
    /// span several groups, or did so in the backup.
    let needsOneGroup: Bool
    /// The group to restore into: the group of the other colocated tables or, for a restore under another name, of the
    /// original table, with which the copy may be swapped. It is nil if none of them is in a single group.
    private(set) var preferredGroup: GroupID?

    /// Determines the colocation for the restore `wanted`. Returns nil if the table was not colocated in the backup.
    init?(_ wanted: RestoreRequest, _ tables: Tables, _ shards: Shards) {
        guard var former = wanted.source.colocation else { return nil }
        let partners = wanted.setMembers.filter { $0 != wanted.source.name }
        let isCopy = wanted.name != wanted.source.name
        let present = (isCopy ? [wanted.source.name] : partners).compactMap { tables.id(named: $0) }
        let sets = tables.colocated
        bytes = max(wanted.tableBytes, wanted.setBytes)
        presentPartners = present
        // Partners that are hidden or displaced are apart by accident, whereas others may have been spread on purpose.
        let settled = Set(present.filter { tables.isActive($0) && !sets.isDisplaced($0) })
        let isTogether = settled.isEmpty || shards.onlyGroup(of: settled) != nil
        needsOneGroup =
            former.isDeclared || (isTogether && (former.isDisplaced || !wanted.wasSpread))
        former.set =
            present.lazy.compactMap { tables[$0]?.colocation?.set ?? sets.reservation(of: $0)?.set }
            .first ?? sets.unusedSet
        // Partners can move while the table is hidden, so `ReunionRule` checks in any case once it appears.
        (former.awaitsReunion, former.isDisplaced) = (needsOneGroup, needsOneGroup)
        colocation = isCopy ? nil : former
        for partner in present where preferredGroup == nil {
            preferredGroup = sets.reservation(of: partner)?.group ?? shards.onlyGroup(of: [partner])
        }
    }
}

extension Shards {
    /// Returns the group that has all shards of these tables, or nil if there is none. This scans all shards.
    public func onlyGroup(of tables: Set<TableID>) -> GroupID? {
        let groups = Set(elements.lazy.filter { tables.contains($0.table) }.map(\.group))
        return groups.count == 1 ? groups.first : nil
    }
}
