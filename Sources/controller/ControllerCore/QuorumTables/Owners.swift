// The owners of quorum shards, and which of them have stored the newest placement.

import KVBase
import QuorumCore
import ShardCore

public struct OwnerStatus: Sendable {
    /// The state of one owner or hint replica of the shard.
    public struct Member: Sendable {
        public let replica: ReplicaID
        /// Whether the replica has stored the placement, or has deleted the shard of a dropped table.
        public fileprivate(set) var isSettled = false
        /// Whether the replica refused the last command to store the placement or delete the shard, because the replica
        /// or its disk has failed.
        var isRefused = false
        /// The replica's latest report on the shard, which may concern an earlier placement.
        public fileprivate(set) var report: RangeReport?
        /// When this controller first saw the replica hold hints for the shard's owners, or nil if it holds none.
        public fileprivate(set) var hintsSince: Instant?
        /// The ID of the command in flight that tells the replica to store the placement or delete the shard, or 0 if
        /// there is none.
        var command: UInt64 = 0
        var sendAgainAt = Instant.origin
    }

    let record: OwnerRecord
    public let group: GroupID
    public fileprivate(set) var members: [Member]
    /// Whether the table is dropped, so that the replicas must delete the shard.
    fileprivate(set) var isDropped = false
    /// Whether the placement has been published to routers.
    fileprivate(set) var isShown = false

    fileprivate init(_ record: OwnerRecord, in group: GroupID) {
        self.record = record
        self.group = group
        members = (record.placement.owners + record.placement.hintReplicas).map {
            Member(replica: $0)
        }
    }

    public var shard: ShardID { record.shard }
    public var placement: QuorumPlacement { record.placement }

    var settled: [ReplicaID] { members.filter(\.isSettled).map(\.replica) }

    /// The replicas whose latest report confirms that the owner being added has all data and may serve reads.
    var copyConfirmers: [ReplicaID] {
        members.filter { $0.report?.isFilled == true && $0.report?.epoch == placement.epoch }
            .map(\.replica)
    }

    /// The number of hints that the shard's hint replicas hold and have yet to deliver to its owners.
    public var hintCount: UInt64 { members.reduce(0) { $0 + UInt64($1.report?.hintCount ?? 0) } }

    /// The earliest time since which one of the shard's hint replicas has held hints, or nil if none holds any.
    public var hintsSince: Instant? { members.compactMap(\.hintsSince).min() }

    /// The time of the oldest tombstone that cannot be purged yet, in nanoseconds since 1970.
    public var oldestDelete: UInt64? {
        members.compactMap { $0.report?.oldestDelete }.filter { $0 != 0 }.min()
    }

    /// The replicas that the shard's members report as unreachable. Tombstones cannot be purged until these replicas
    /// respond.
    public var silent: [ReplicaID] {
        let silent = members.flatMap { $0.report?.unreachable ?? [] }
        // This is usually empty, and metrics call it for each shard.
        return silent.isEmpty ? [] : Set(silent).sorted()
    }
}

public struct Owners: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<ShardID, OwnerStatus>()
    /// The shards whose placement some replica has yet to confirm, except those in `suspended`.
    private(set) var unsettled = SortedRecords<ShardID, ShardID>()
    /// The shards whose unconfirmed replicas are all on unavailable nodes, so that nothing can be sent.
    private var suspended: [ShardID] = []
    /// The shards of each group, in order. Keys are only looked up.
    private var shards: [GroupID: [ShardID]] = [:]

    /// Records a durable shard placement, and schedules sending it to each of its replicas. `isShown` means that
    /// routers already receive it with the full cluster map, so it need not be published.
    mutating func applyStored(_ record: OwnerRecord, in group: GroupID, isShown: Bool = false) {
        var status = OwnerStatus(record, in: group)
        status.isShown = isShown
        if records[record.shard] == nil { shards[group, default: []].insert(inOrder: record.shard) }
        if let before = records[record.shard] {
            status.isDropped = before.isDropped
            for index in status.members.indices {
                let known = before.members.first {
                    $0.replica == status.members[index].replica
                }
                status.members[index].report = known?.report
                status.members[index].hintsSince = known?.hintsSince
            }
        }
        records.set(status, for: record.shard)
        unsettled.set(record.shard, for: record.shard)
    }

    /// Marks the shard's table as dropped, once the drop is durable, and schedules telling each replica to delete the
    /// shard.
    mutating func drop(_ shard: ShardID) {
        let exists = records.update(shard) { status in
            status.isDropped = true
            status.members = status.members.map { OwnerStatus.Member(replica: $0.replica) }
        }
        if exists { unsettled.set(shard, for: shard) }
    }

    mutating func remove(_ shard: ShardID) {
        if let group = records.remove(shard)?.group {
            shards[group]?.removeAll { $0 == shard }
            if shards[group]?.isEmpty == true { shards[group] = nil }
        }
        markSettled(shard)
    }

    /// Returns the status of each shard in the group, in order of ID, except shards of dropped tables.
    func of(_ group: GroupID) -> [OwnerStatus] {
        (shards[group] ?? []).compactMap { records[$0] }.filter { !$0.isDropped }
    }

    // MARK: Telling

    /// Applies `body` to the state of one replica of the shard. Does nothing if the replica is not in the shard's
    /// placement.
    mutating func update(
        _ replica: ReplicaID, of shard: ShardID, _ body: (inout OwnerStatus.Member) -> Void
    ) {
        records.update(shard) { status in
            guard let index = status.members.firstIndex(where: { $0.replica == replica }) else {
                return
            }
            body(&status.members[index])
        }
    }

    /// Records that the replica has stored the shard's placement, or has deleted the shard of a dropped table.
    mutating func settle(_ replica: ReplicaID, of shard: ShardID) {
        update(replica, of: shard) { member in
            member.isSettled = true
            member.isRefused = false
            member.command = 0
        }
    }

    /// Schedules resending the placements of all the group's shards to the replica. A later report that the replica has
    /// a placement cancels that resend.
    mutating func unsettle(_ replica: ReplicaID, in group: GroupID) {
        for shard in of(group).map(\.shard) {
            update(replica, of: shard) { member in
                if member.isSettled { (member.isSettled, member.sendAgainAt) = (false, .origin) }
            }
            unsettled.set(shard, for: shard)
        }
    }

    /// Records that the placement has been published to routers.
    mutating func show(_ shard: ShardID) { records.update(shard) { $0.isShown = true } }

    /// Records that no replica needs a command for the shard any more.
    mutating func markSettled(_ shard: ShardID) { unsettled.remove(shard) }

    /// Stops sending commands for the shard until `wake()`, because all replicas that still need one are unavailable.
    mutating func sleep(_ shard: ShardID) {
        unsettled.remove(shard)
        suspended.append(shard)
    }

    mutating func wake() {
        for shard in suspended where records[shard] != nil { unsettled.set(shard, for: shard) }
        suspended = []
    }

    /// Records a replica's report on a shard. A report with the current epoch also confirms that the replica has stored
    /// the placement.
    mutating func observe(_ report: RangeReport, from replica: ReplicaID, now: Instant) {
        guard let status = records[report.shard] else { return }
        update(replica, of: report.shard) { member in
            member.report = report
            member.hintsSince = report.hintCount == 0 ? nil : member.hintsSince ?? now
        }
        if !status.isDropped, report.epoch == status.placement.epoch {
            settle(replica, of: report.shard)
        }
    }
}
