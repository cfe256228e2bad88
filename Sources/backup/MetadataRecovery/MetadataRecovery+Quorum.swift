// Recovers the groups of quorum tables. Their tables and shards are then recovered like any others.

import ControllerCore
import KVBase
import ShardCore

extension MetadataRecovery {
    /// Recovers the quorum groups whose owners are known, and omits the tables of the others. Returns the IDs of all
    /// quorum groups. Shards of a table that no source describes stay on their disks, and are not served.
    mutating func findQuorumGroups() -> Set<GroupID> {
        let all = RecoveredQuorumGroup.sources(
            saved: base, groups: newestMap?.groups ?? [], inventories: inventories)
        var described = SortedRecords<TableID, Table>()
        for table in base.tables + (newestMap?.tables ?? []) where table.quorum != nil {
            described.set(table, for: table.id)
        }
        let omitted = Set(
            all.filter { RecoveredQuorumGroup($0.id, $0.sources) { described[$0]?.quorum } == nil }
                .flatMap(\.sources.tables))
        let names = omitted.compactMap { described.remove($0)?.name }.sorted()
        if !names.isEmpty {
            observe(
                "incomplete",
                "the owners of these quorum tables are unknown, so they are not recovered: "
                    + "\(names.joined(separator: ", ")); their data stays on the nodes' disks but is "
                    + "not served")
        }
        omittedTables = omitted
        for table in omitted.sorted() { olderTables.remove(table) }
        for (id, sources) in all {
            if let group = RecoveredQuorumGroup(id, sources, policy: { described[$0]?.quorum }) {
                add(group)
            }
        }
        return Set(all.map(\.id))
    }

    private mutating func add(_ group: RecoveredQuorumGroup) {
        let id = group.record.group.id
        let isRemoved = group.members.allSatisfy { member in
            let own = inventories.first { $0.node.id == member.node }
            return own?.replicas.contains { $0.group == id } == false
        }
        if isRemoved {
            return observe(
                "changed", "group \(id) was removed: all its nodes responded and none has a replica"
            )
        }
        if !group.isConfirmed {
            observe(
                "incomplete",
                "group \(id): too few of its owners \(Self.list(group.record.group.placements)) "
                    + "responded; its recovered state may be stale")
        }
        // No replica speaks for the group, so this report joins those of all members.
        let joined = ReplicaInventory(
            group: id, replica: .none, engine: group.record.group.engine, disk: 0,
            isServing: group.isConfirmed, term: .none, applied: .none, voters: group.members,
            learners: [], shards: group.shards)
        known.set(KnownGroup(id: id, authority: joined, isConfirmed: group.isConfirmed), for: id)
        groups.set(group.record, for: id)
        quorumGroups.set(group, for: id)
    }
}
