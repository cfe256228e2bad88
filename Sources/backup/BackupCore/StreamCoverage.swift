// Restore coverage of quorum tables. Each replica is backed up as its own stream, and a restore
// reads a quorum of streams as a client reads replicas.

import KVBase
import QuorumCore
import ShardCore

/// The stored copies of a virtual range's replicas at one recovery point.
public struct StoredCopies: Sendable {
    public struct Copy: Sendable {
        /// The plan that restores the whole virtual range from this replica's backup.
        public var plan: RestorePlan
        /// The shard's owners as the replica knew them at the time of this copy.
        var ownership: Ownership
        /// Whether the copy is the replica's state at the recovery point. Otherwise it is an earlier state, from before
        /// the replica became unavailable. That is still read, since it may have a write that no other copy has; the
        /// other copies' tombstones and anti-entropy floors show which of its records were deleted later.
        public var isAtRecoveryPoint: Bool

        var replica: ReplicaID { ReplicaID(stream: plan.table) }
    }

    /// The backed-up copies of the replicas that belong to the newest known placement of the shard.
    public private(set) var copies: [Copy]
    /// The newest record of the shard's owners in any replica's copy, or nil if there are no copies.
    public let ownership: Ownership?
    /// Whether later uploads may add copies: some replica has no backup yet, or one that ends too early.
    public let mayGrow: Bool

    /// Keeps the copies in `all` whose replicas belong to the newest placement. `ending` lists the replicas whose
    /// backups end before the recovery point.
    init(_ all: [Copy], ending: [ReplicaID]) {
        ownership = all.map(\.ownership).max { $0.placement.epoch < $1.placement.epoch }
        let members = ownership?.placement.members ?? []
        copies = all.filter { members.contains($0.replica) }
        // A new member may not have uploaded anything yet.
        mayGrow = members.contains { member in
            ending.contains(member) || !all.contains { $0.replica == member }
        }
    }

    /// The replicas that owned the shard at the recovery point and whose backups reach that point, except any that was
    /// still receiving its data.
    var completeOwners: [ReplicaID] {
        copies.filter { $0.isAtRecoveryPoint && $0.ownership.hasAllData($0.replica) }.map(\.replica)
    }

    /// Whether the copies form a read quorum, and so have everything that a quorum read at the recovery point would
    /// have found.
    public var isEnough: Bool { ownership?.canBeRead(from: completeOwners) ?? false }

    /// Whether the copies are certain to have every acknowledged write. That takes more replicas than a read quorum if
    /// the table's quorums are sloppy or weak (see `QuorumPolicy`).
    public var hasEveryWrite: Bool {
        guard let ownership, isEnough else { return false }
        let (placement, policy) = (ownership.placement, ownership.policy)
        guard policy.isSloppy || policy.isWeak else { return true }
        let takers = policy.isSloppy ? placement.members : placement.owners
        let there = copies.filter(\.isAtRecoveryPoint).map(\.replica)
        return takers.count { !there.contains($0) } < policy.among(placement.sets[0].count).writes
    }

    /// Stops counting the copies whose stream ID satisfies `isDoubtful` toward a quorum. They are still read.
    public mutating func distrust(_ isDoubtful: (TableID) -> Bool) {
        for index in copies.indices where isDoubtful(copies[index].plan.table) {
            copies[index].isAtRecoveryPoint = false
        }
    }
}

extension Coverage {
    /// Returns the backed-up copies of a quorum table's replicas at `recoveryPoint`. `range` must be all routed keys of
    /// one virtual range.
    public func copies(of table: TableID, _ range: KeyRange, at recoveryPoint: Sequencer)
        -> StoredCopies
    {
        copies(StreamKey.range(table, range), at: recoveryPoint)
    }

    /// Returns the latest point, not after `limit`, at which the backup has a read quorum of the replicas of a quorum
    /// table's virtual range; nil if there is none.
    public func newest(of table: TableID, _ range: KeyRange, until limit: Sequencer? = nil)
        -> Sequencer?
    {
        let keys = StreamKey.range(table, range)
        let limit = skipsGaps ? limit ?? archive.newest : limit
        if let limit, copies(keys, at: limit).isEnough { return limit }
        return newest(keys, before: limit ?? .highest)
    }

    /// Returns the latest unbroken period to which all of a Raft or quorum table can be restored, or nil.
    public func span(of table: Table) -> ClosedRange<Sequencer>? {
        guard table.quorum != nil else { return span(of: table.id, awaitsLog: true) }
        let ranges = table.partitioning.virtualRanges.map { StreamKey.range(table.id, $0) }
        let ends = ranges.compactMap { newest($0) }
        guard ends.count == ranges.count, let end = ends.min() else { return nil }
        let starts = ranges.compactMap { oldest($0, leadingTo: end) }
        guard starts.count == ranges.count, let start = starts.max() else { return nil }
        return start...end
    }

    // MARK: By keys of streams

    private func copies(_ keys: KeyRange, at recoveryPoint: Sequencer) -> StoredCopies {
        var all: [StoredCopies.Copy] = []
        var ending: [ReplicaID] = []
        var newest: QuorumPlacement?
        // Start with the streams that may know the newest placement, then only its members count.
        let streams = ownerships.streams(of: keys.start).map { stream, known in
            let epochs = known.lazy.filter { $0.since <= recoveryPoint }.map(
                \.ownership.placement.epoch)
            return (stream: stream, known: known, epoch: epochs.max() ?? .none)
        }
        for (stream, known, epoch) in streams.sorted(by: { $0.epoch > $1.epoch }) {
            let replica = ReplicaID(stream: stream)
            if let newest, epoch < newest.epoch, !newest.members.contains(replica) { continue }
            let (plan, gaps) = evaluate(stream, keys, at: recoveryPoint)
            var (found, time) = (plan, recoveryPoint)
            if gaps.contains(where: \.isEnd) { ending.append(replica) }
            if found == nil, !gaps.contains(where: \.isDrop),
                let last = gaps.compactMap(\.known).min()
            {
                time = last
                found = evaluate(stream, keys, at: time).plan
            }
            guard let found, let last = known.last(where: { $0.since <= time }) else { continue }
            all.append(
                StoredCopies.Copy(
                    plan: found, ownership: last.ownership, isAtRecoveryPoint: time == recoveryPoint
                ))
            let placement = last.ownership.placement
            if placement.epoch > newest?.epoch ?? .none { newest = placement }
        }
        return StoredCopies(all.sorted { $0.replica < $1.replica }, ending: ending)
    }

    private func newest(_ keys: KeyRange, before limit: Sequencer = .highest) -> Sequencer? {
        var recoveryPoint = limit
        for _ in 0..<Self.triesMax {
            // Find the next earlier point at which another stream is restorable.
            let ends = ownerships.streams(of: keys.start).compactMap {
                evaluate($0.stream, keys, at: recoveryPoint).gaps.compactMap(\.known).min()
            }
            guard let end = ends.filter({ $0 < recoveryPoint }).max() else { break }
            if copies(keys, at: end).isEnough { return end }
            recoveryPoint = end
        }
        return nil
    }

    /// Returns the start of the unbroken period up to `end` in which a read quorum of replicas is restorable, or nil.
    private func oldest(_ keys: KeyRange, leadingTo end: Sequencer) -> Sequencer? {
        var oldest: Sequencer?
        for _ in 0..<Self.triesMax {
            let recoveryPoint = oldest?.previous ?? end
            let found = copies(keys, at: recoveryPoint)
            guard found.isEnough, let ownership = found.ownership else { break }
            var starts: [(replica: ReplicaID, since: Sequencer)] = []
            // Before this placement, a read quorum may have needed other owners, or more.
            var placed = recoveryPoint
            for (stream, known) in ownerships.streams(of: keys.start) {
                let replica = ReplicaID(stream: stream)
                placed = min(
                    placed, known.first { $0.ownership == ownership }?.since ?? recoveryPoint)
                guard found.completeOwners.contains(replica),
                    let completeOwners = known.first(where: { $0.ownership.hasAllData(replica) }),
                    let span = span(of: stream, in: keys, until: recoveryPoint)
                else { continue }
                starts.append((replica, max(completeOwners.since, span.lowerBound)))
            }
            let start = starts.map(\.since).sorted().first { since in
                ownership.canBeRead(from: starts.filter { $0.since <= since }.map(\.replica))
            }
            guard let start else { break }
            oldest = max(start, placed)
        }
        return oldest
    }

    // MARK: Retention

    /// Returns the IDs of the quorum replicas' backups (streams) that have no data since `horizon`. They are found by
    /// age, because nothing marks the end of a lost or replaced replica's stream.
    func streams(endedBefore horizon: Sequencer) -> Set<TableID> {
        var newest: [GroupID: Sequencer] = [:]
        for run in archive.sets.lazy.flatMap(\.runs) where run.group.isStream {
            newest[run.group] = max(newest[run.group] ?? .zero, run.mark)
        }
        // A stream's first page may be stored before any of its changes.
        for page in archive.pages where page.header.group.isStream {
            newest[page.header.group] = max(newest[page.header.group] ?? .zero, page.header.floor)
        }
        return Set(newest.filter { $0.value < horizon }.map { TableID(stream: $0.key) })
    }

    /// Whether the virtual range that contains the stream key `key` is restorable at or after `horizon`, so that a
    /// replica's backup that ended earlier is not needed. `cache` keeps the costly result by virtual range.
    func isSuperseded(
        _ key: Bytes, _ partitioning: Partitioning, at horizon: Sequencer,
        _ cache: inout [KeyRange: Bool]
    ) -> Bool {
        let table = StreamKey.table(of: key)
        let keys = StreamKey.range(
            table, partitioning.routedRange(ofVirtualRange: StreamKey.virtualRange(of: key)))
        let result = cache[keys] ?? (newest(keys) ?? .zero >= horizon)
        cache[keys] = result
        return result
    }
}

extension Partitioning {
    /// The routed keys of each virtual range of a HASH table, or all keys for a RANGE table.
    public var virtualRanges: [KeyRange] {
        guard case .hash(let count, _) = self else { return [.all] }
        return (0..<count).map { routedRange(ofVirtualRange: $0) }
    }
}
