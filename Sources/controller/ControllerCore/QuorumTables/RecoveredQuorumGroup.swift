import KVBase
import QuorumCore
import ShardCore

/// A group of quorum tables as a metadata recovery finds it. The placement with the highest epoch decides a shard's
/// owners, whether a replica or the saved metadata has it.
///
/// A replacement that was in progress ends with the owners that serve reads. They have every acknowledged write,
/// since a write needs a quorum of both the old and the new owners.
public struct RecoveredQuorumGroup: Sendable {
    /// What is known about one group before the recovery.
    public struct Sources {
        public var reports: [(node: NodeID, replica: ReplicaInventory)] = []
        /// The group in the newest cluster map that a node has.
        public var mapped: Group?
        fileprivate var saved: GroupRecord?
        fileprivate var savedOwners: [(table: TableID, record: OwnerRecord)] = []

        /// The tables that have shards in the group.
        public var tables: [TableID] {
            savedOwners.map(\.table) + reports.flatMap(\.replica.shards).map(\.shard.table)
        }

        /// Returns the node and disk of a replica, or nil if no source names them.
        fileprivate func locate(_ replica: ReplicaID) -> Placement? {
            if let (node, own) = reports.first(where: { $0.replica.replica == replica }) {
                return Placement(replica: replica, node: node, disk: own.disk)
            }
            return ((mapped?.placements ?? []) + (saved?.members ?? [])).first {
                $0.replica == replica
            }
        }
    }

    /// The amount by which a changed placement raises the epoch. It exceeds what a silent replica can have stored.
    private static let epochJump: UInt32 = 1_000

    public let record: GroupRecord
    /// The owners and hint replicas.
    public var members: [Placement] { record.members }
    /// The shards that the members hold, in order of ID.
    public let shards: [ShardInventory]
    /// Whether enough owners responded that no later change of owners can have been completed.
    public let isConfirmed: Bool
    private let isAnyMemberSilent: Bool
    private let newest: SortedRecords<ShardID, OwnerRecord>

    /// Returns the sources of every quorum group that the saved metadata, the map's `groups` or a node knows.
    public static func sources(
        saved: DurableState, groups: [Group], inventories: [NodeInventory]
    ) -> [(id: GroupID, sources: Sources)] {
        // The result is sorted.
        var all: [GroupID: Sources] = [:]
        for record in saved.groups where !record.group.isRaftGroup {
            all[record.group.id, default: Sources()].saved = record
        }
        for group in groups where !group.isRaftGroup {
            all[group.id, default: Sources()].mapped = group
        }
        let owners = Dictionary(saved.owners.map { ($0.shard, $0) }) { $1 }
        for shard in saved.shards {
            if let record = owners[shard.id] {
                all[shard.group]?.savedOwners.append((shard.table, record))
            }
        }
        for inventory in inventories {
            for replica in inventory.replicas
            where replica.isLeaderless || all[replica.group] != nil {
                all[replica.group, default: Sources()].reports.append((inventory.node.id, replica))
            }
        }
        return all.map { ($0.key, $0.value) }.sorted { $0.id < $1.id }
    }

    /// Recovers the group with its shards of the tables for which `policy` is not nil. Returns nil if its owners are
    /// unknown, as when a node is too old to report placements, or if it holds nothing but shards of other tables.
    public init?(_ id: GroupID, _ sources: Sources, policy: (TableID) -> QuorumPolicy?) {
        let reports = sources.reports.map(\.replica)
        guard reports.allSatisfy({ $0.placements.count == $0.shards.count }),
            let engine = reports.first?.engine ?? sources.saved?.group.engine
        else { return nil }
        let newest = Self.newestPlacements(in: sources, policy: policy)
        let placements = newest.elements.map(\.placement)
        // All shards of a group change their owners together, but the replicas may have missed that for some. A new
        // owner has a higher ID than all earlier ones, and an unsafe recovery only removes owners.
        let latest = placements.map(\.readers).max {
            ($0.max() ?? .none, $1.count) < ($1.max() ?? .none, $0.count)
        }
        // The saved metadata describes a group that has no shards.
        let unused = sources.tables.isEmpty && !reports.isEmpty ? sources.saved : nil
        guard let ownerIDs = latest ?? unused?.group.placements.map(\.replica) else { return nil }
        let owners = ownerIDs.sorted().compactMap(sources.locate)
        guard owners.count == ownerIDs.count else { return nil }
        let hints = Set(placements.flatMap(\.hintReplicas) + (unused?.hintReplicas ?? []))
            .subtracting(ownerIDs).sorted().compactMap(sources.locate).suffix(8 - owners.count)
        let record = GroupRecord(
            group: Group(
                id: id, engine: engine, placements: owners, state: .active, isRaftGroup: false),
            createdMask: UInt8((1 << (owners.count + hints.count)) - 1),
            wanted: max(owners.count, Int(sources.saved?.wanted ?? 0)), others: Array(hints))

        let members = record.members.map(\.replica)
        var held = SortedRecords<ShardID, ShardInventory>()
        for report in reports where members.contains(report.replica) {
            for own in report.shards where newest[own.shard.id] != nil {
                held.set(own, for: own.shard.id)
            }
        }
        let responders = reports.map(\.replica)
        let reads = sources.tables.compactMap { policy($0)?.among(owners.count).reads }.max() ?? 0
        self.record = record
        self.newest = newest
        shards = Array(held.elements)
        isConfirmed = ownerIDs.count { responders.contains($0) } >= max(reads, owners.count / 2 + 1)
        isAnyMemberSilent = !members.allSatisfy { responders.contains($0) }
    }

    private static func newestPlacements(in sources: Sources, policy: (TableID) -> QuorumPolicy?)
        -> SortedRecords<ShardID, OwnerRecord>
    {
        var newest = SortedRecords<ShardID, OwnerRecord>()
        for (table, record) in sources.savedOwners where policy(table) != nil {
            newest.set(record, for: record.shard)
        }
        for (_, report) in sources.reports {
            for (own, placement) in zip(report.shards, report.placements)
            where policy(own.shard.table) != nil {
                let known = newest[own.shard.id]
                guard placement.epoch > known?.placement.epoch ?? .none else { continue }
                let firsts = placement.epoch == Epoch(1) ? placement.members : []
                newest.set(
                    OwnerRecord(
                        shard: own.shard.id, placement: placement,
                        firsts: known?.initialReplicas ?? firsts), for: own.shard.id)
            }
        }
        return newest
    }

    /// Stores the owners of one of the group's shards. The epoch rises if they change, or if a silent replica may have
    /// a later placement. An unconfirmed placement keeps its epoch, so that replicas with a later one reject it.
    public func putOwners(of shard: ShardID, into transaction: inout MetadataTransaction) {
        let (owners, hints) = (record.group.placements.map(\.replica), record.hintReplicas)
        let known = newest[shard]
        if let known, known.placement.isSettled, known.placement.readers.sorted() == owners,
            known.placement.hintReplicas.sorted() == hints, !(isConfirmed && isAnyMemberSilent)
        {
            return transaction.put(known)
        }
        let epoch = Epoch((known?.placement.epoch.rawValue ?? 0) + Self.epochJump)
        transaction.put(
            OwnerRecord(
                shard: shard,
                placement: QuorumPlacement(epoch: epoch, owners: owners, hintReplicas: hints),
                firsts: known?.initialReplicas ?? []))
    }
}
