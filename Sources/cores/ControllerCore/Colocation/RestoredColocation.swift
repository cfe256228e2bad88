// The set that a restored table joins, and the group that it should share with its partners.

import KVBase
import ShardCore

/// Partners are found by name, because the set numbers in a backup may mean other tables in this cluster. Whichever
/// member is restored first chooses the number and the group, so the order of the restores does not matter.
struct RestoredColocation {
    /// Nil for a copy under another name, since colocation belongs to the name.
    let colocation: Colocation?
    /// Of the table and the partners that are restored with it.
    let bytes: UInt64
    /// False for a table without partners that served its transactions from several groups.
    let needsOneGroup: Bool
    /// Where its partners are. For a copy, where the table is that it may be swapped with.
    private(set) var preferredGroup: GroupID?

    /// Nil if the table was not colocated.
    init?(_ wanted: RestoreRequest, _ tables: Tables, _ shards: Shards) {
        guard var former = wanted.source.colocation else { return nil }
        let partners = wanted.setMembers.filter { $0 != wanted.source.name }
        let isCopy = wanted.name != wanted.source.name
        let present = (isCopy ? [wanted.source.name] : partners).compactMap { tables.id(named: $0) }
        let sets = tables.colocated
        bytes = max(wanted.tableBytes, wanted.setBytes)
        needsOneGroup =
            former.isDeclared || former.awaitsReunion || !partners.isEmpty || !wanted.wasSpread
        former.set =
            present.lazy.compactMap { tables[$0]?.colocation?.set ?? sets.reservation(of: $0)?.set }
            .first ?? sets.unusedSet
        // Partners can move while the table is hidden, so `ReunionRule` checks in any case once it appears.
        (former.awaitsReunion, former.isDisplaced) = (needsOneGroup, needsOneGroup)
        colocation = isCopy ? nil : former
        guard let first = present.first else { return }
        preferredGroup = sets.reservation(of: first)?.group ?? shards.onlyGroup(of: [first])
    }
}

extension Shards {
    /// The group that has all shards of these tables; nil if there is none. Walks over all shards.
    public func onlyGroup(of tables: Set<TableID>) -> GroupID? {
        let groups = Set(elements.lazy.filter { tables.contains($0.table) }.map(\.group))
        return groups.count == 1 ? groups.first : nil
    }
}
