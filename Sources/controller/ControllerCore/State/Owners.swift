// Who holds the shards of quorum tables, and who of them has done what the newest placement asks.

import KVBase
import QuorumCore
import ShardCore

public struct OwnerStatus: Sendable {
    /// One replica that the placement names.
    public struct Member: Sendable {
        public let replica: ReplicaID
        /// It has the placement on disk, or has deleted the shard of a dropped table.
        public fileprivate(set) var isSettled = false
        /// It was told, and its node cannot do it: the replica or its disk has failed.
        var isRefused = false
        /// What it told last, perhaps of an earlier placement.
        public fileprivate(set) var report: RangeReport?
        /// Since when it has kept writes for owners, as far as this controller knows.
        public fileprivate(set) var keptSince: Instant?
        /// The command that tells it; 0 for none.
        var command: UInt64 = 0
        var sendAgainAt = Instant.origin
    }

    let record: OwnerRecord
    public let group: GroupID
    public fileprivate(set) var members: [Member]
    /// The table is dropped: the replicas are to delete the shard.
    fileprivate(set) var isDropped = false
    /// Routers were told of the placement.
    fileprivate(set) var isShown = false

    fileprivate init(_ record: OwnerRecord, in group: GroupID) {
        self.record = record
        self.group = group
        members = (record.placement.owners + record.placement.substitutes).map {
            Member(replica: $0)
        }
    }

    public var shard: ShardID { record.shard }
    public var placement: QuorumPlacement { record.placement }

    var settled: [ReplicaID] { members.filter(\.isSettled).map(\.replica) }

    /// Who said last that the newcomer holds what the readers held, so that it may count for reads.
    var fillers: [ReplicaID] {
        members.filter { $0.report?.isFilled == true && $0.report?.epoch == placement.epoch }
            .map(\.replica)
    }

    /// Writes that wait on substitutes for their owners.
    public var kept: UInt64 { members.reduce(0) { $0 + UInt64($1.report?.kept ?? 0) } }

    /// Since when some substitute has kept any.
    public var keptSince: Instant? { members.compactMap(\.keptSince).min() }

    /// When the oldest delete came that cannot be let go yet, in nanoseconds since 1970; nil when there is none.
    public var oldestDelete: UInt64? {
        members.compactMap { $0.report?.oldestDelete }.filter { $0 != 0 }.min()
    }

    /// Whose answers are waited for, so that deletes can be let go.
    public var silent: [ReplicaID] {
        let silent = members.flatMap { $0.report?.silent ?? [] }
        // Mostly nobody is, and metrics ask for each shard.
        return silent.isEmpty ? [] : Set(silent).sorted()
    }
}

public struct Owners: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<ShardID, OwnerStatus>()
    /// Shards of which some replica has still to be told.
    private(set) var restless = SortedRecords<ShardID, ShardID>()
    /// Those among them whose replicas are all on nodes that are away.
    private var asleep: [ShardID] = []
    /// The shards of each group, in order. For look-up only.
    private var shards: [GroupID: [ShardID]] = [:]

    /// A stored placement: whoever it names has to store it, too. `isShown`: routers have it with the whole map.
    mutating func keep(_ record: OwnerRecord, in group: GroupID, isShown: Bool = false) {
        var status = OwnerStatus(record, in: group)
        status.isShown = isShown
        if records[record.shard] == nil { shards[group, default: []].insert(inOrder: record.shard) }
        if let before = records[record.shard] {
            status.isDropped = before.isDropped
            for place in status.members.indices {
                let known = before.members.first {
                    $0.replica == status.members[place].replica
                }
                status.members[place].report = known?.report
                status.members[place].keptSince = known?.keptSince
            }
        }
        records.set(status, for: record.shard)
        restless.set(record.shard, for: record.shard)
    }

    /// It is stored that the table is dropped.
    mutating func drop(_ shard: ShardID) {
        let isThere = records.update(shard) { status in
            status.isDropped = true
            status.members = status.members.map { OwnerStatus.Member(replica: $0.replica) }
        }
        if isThere { restless.set(shard, for: shard) }
    }

    mutating func remove(_ shard: ShardID) {
        if let group = records.remove(shard)?.group {
            shards[group]?.removeAll { $0 == shard }
            if shards[group]?.isEmpty == true { shards[group] = nil }
        }
        rest(shard)
    }

    /// Shards in a group that are not dropped, in order of id.
    func of(_ group: GroupID) -> [OwnerStatus] {
        (shards[group] ?? []).compactMap { records[$0] }.filter { !$0.isDropped }
    }

    // MARK: Telling

    /// Changes what is known of a replica that has to be told.
    mutating func update(
        _ replica: ReplicaID, of shard: ShardID, _ body: (inout OwnerStatus.Member) -> Void
    ) {
        records.update(shard) { status in
            guard let place = status.members.firstIndex(where: { $0.replica == replica }) else {
                return
            }
            body(&status.members[place])
        }
    }

    /// The replica has done what it was told.
    mutating func settle(_ replica: ReplicaID, of shard: ShardID) {
        update(replica, of: shard) { member in
            member.isSettled = true
            member.isRefused = false
            member.command = 0
        }
    }

    /// The replica is told of its shards again, unless it reports that it has them.
    mutating func unsettle(_ replica: ReplicaID, in group: GroupID) {
        for shard in of(group).map(\.shard) {
            update(replica, of: shard) { member in
                if member.isSettled { (member.isSettled, member.sendAgainAt) = (false, .origin) }
            }
            restless.set(shard, for: shard)
        }
    }

    /// Routers are told of the placement.
    mutating func show(_ shard: ShardID) { records.update(shard) { $0.isShown = true } }

    /// Nobody has to be told of the shard any more.
    mutating func rest(_ shard: ShardID) { restless.remove(shard) }

    /// Whoever has still to be told is away.
    mutating func sleep(_ shard: ShardID) {
        restless.remove(shard)
        asleep.append(shard)
    }

    /// A node is there again.
    mutating func wake() {
        for shard in asleep where records[shard] != nil { restless.set(shard, for: shard) }
        asleep = []
    }

    /// Takes in what a replica tells of a shard.
    mutating func take(_ report: RangeReport, from replica: ReplicaID, now: Instant) {
        guard let status = records[report.shard] else { return }
        update(replica, of: report.shard) { member in
            member.report = report
            member.keptSince = report.kept == 0 ? nil : member.keptSince ?? now
        }
        if !status.isDropped, report.epoch == status.placement.epoch {
            settle(replica, of: report.shard)
        }
    }
}
