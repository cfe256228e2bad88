// What a backup has of quorum tables: the streams of several replicas, which a restore reads as a
// client reads replicas.

import KVBase
import QuorumCore
import ShardCore

/// What the members of a virtual range held at one moment, as far as that is stored.
public struct StoredCopies: Sendable {
    public struct Copy: Sendable {
        /// Of all of the virtual range in the replica's stream.
        public var plan: RestorePlan
        /// As the replica knew it then.
        var ownership: Ownership
        /// Else it is older: what the replica held last before it was away. That may be a write which no other one has, and
        /// what was deleted since is below the floors of the others, or has its tombstone there.
        public var isOfMoment: Bool

        var replica: ReplicaID { ReplicaID(stream: plan.table) }
    }

    /// Of those that the newest placement names.
    public private(set) var copies: [Copy]
    /// The newest that any of them knew; nil without one.
    public let ownership: Ownership?
    /// Something of a member was not stored yet, as far as can be told.
    public let mayGrow: Bool

    /// `ending`: replicas of which nothing is stored behind some earlier moment.
    init(_ all: [Copy], ending: [ReplicaID]) {
        ownership = all.map(\.ownership).max { $0.placement.epoch < $1.placement.epoch }
        let members = ownership?.placement.members ?? []
        copies = all.filter { members.contains($0.replica) }
        // Of a new one nothing at all may have come yet.
        mayGrow = members.contains { member in
            ending.contains(member) || !all.contains { $0.replica == member }
        }
    }

    /// Owners as they were at the moment, without one that was being filled.
    var filled: [ReplicaID] {
        copies.filter { $0.isOfMoment && $0.ownership.isFilled($0.replica) }.map(\.replica)
    }

    /// They have all that a read would have found.
    public var isEnough: Bool { ownership?.canBeRead(from: filled) ?? false }

    /// They have every acknowledged write. In a sloppy or weak table that takes more than a read does.
    public var hasEveryWrite: Bool {
        guard let ownership, isEnough else { return false }
        let (placement, terms) = (ownership.placement, ownership.terms)
        guard terms.isSloppy || terms.isWeak else { return true }
        let takers = terms.isSloppy ? placement.members : placement.owners
        let there = copies.filter(\.isOfMoment).map(\.replica)
        return takers.count { !there.contains($0) } < terms.among(placement.sets[0].count).writes
    }

    /// What these streams have is read, and nothing is counted on.
    public mutating func distrust(_ isDoubtful: (TableID) -> Bool) {
        for place in copies.indices where isDoubtful(copies[place].plan.table) {
            copies[place].isOfMoment = false
        }
    }
}

extension Coverage {
    /// `range`: all routed keys of a virtual range.
    public func copies(of table: TableID, _ range: KeyRange, at moment: Sequencer) -> StoredCopies {
        copies(StreamKey.range(table, range), at: moment)
    }

    /// The latest recovery point of a virtual range, not after `limit`; nil if there is none.
    public func newest(of table: TableID, _ range: KeyRange, until limit: Sequencer? = nil)
        -> Sequencer?
    {
        let keys = StreamKey.range(table, range)
        let limit = skipsGaps ? limit ?? archive.newest : limit
        if let limit, copies(keys, at: limit).isEnough { return limit }
        return newest(keys, before: limit ?? .highest)
    }

    /// As `span(of:in:)`, of all of any table.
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

    private func copies(_ keys: KeyRange, at moment: Sequencer) -> StoredCopies {
        var all: [StoredCopies.Copy] = []
        var ending: [ReplicaID] = []
        var newest: QuorumPlacement?
        // Those first that may know the newest placement. Of the rest only its members count, and most are long gone.
        let streams = ownerships.streams(of: keys.start).map { stream, known in
            let epochs = known.lazy.filter { $0.since <= moment }.map(\.ownership.placement.epoch)
            return (stream: stream, known: known, epoch: epochs.max() ?? .none)
        }
        for (stream, known, epoch) in streams.sorted(by: { $0.epoch > $1.epoch }) {
            let replica = ReplicaID(stream: stream)
            if let newest, epoch < newest.epoch, !newest.members.contains(replica) { continue }
            let (plan, gaps) = survey(stream, keys, at: moment)
            var (found, time) = (plan, moment)
            if gaps.contains(where: \.isEnd) { ending.append(replica) }
            if found == nil, !gaps.contains(where: \.isDrop),
                let last = gaps.compactMap(\.known).min()
            {
                time = last
                found = survey(stream, keys, at: time).plan
            }
            guard let found, let last = known.last(where: { $0.since <= time }) else { continue }
            all.append(
                StoredCopies.Copy(
                    plan: found, ownership: last.ownership, isOfMoment: time == moment))
            let placement = last.ownership.placement
            if placement.epoch > newest?.epoch ?? .none { newest = placement }
        }
        return StoredCopies(all.sorted { $0.replica < $1.replica }, ending: ending)
    }

    private func newest(_ keys: KeyRange, before limit: Sequencer = .highest) -> Sequencer? {
        var moment = limit
        for _ in 0..<Self.triesMax {
            // The next one at which another stream can be had.
            let ends = ownerships.streams(of: keys.start).compactMap {
                survey($0.stream, keys, at: moment).gaps.compactMap(\.known).min()
            }
            guard let end = ends.filter({ $0 < moment }).max() else { break }
            if copies(keys, at: end).isEnough { return end }
            moment = end
        }
        return nil
    }

    /// From when on all moments up to `end` can be had, by one replica after the other.
    private func oldest(_ keys: KeyRange, leadingTo end: Sequencer) -> Sequencer? {
        var oldest: Sequencer?
        for _ in 0..<Self.triesMax {
            let moment = oldest?.previous ?? end
            let found = copies(keys, at: moment)
            guard found.isEnough, let ownership = found.ownership else { break }
            var starts: [(replica: ReplicaID, since: Sequencer)] = []
            // Before this placement it may have taken other owners, or more.
            var placed = moment
            for (stream, known) in ownerships.streams(of: keys.start) {
                let replica = ReplicaID(stream: stream)
                placed = min(placed, known.first { $0.ownership == ownership }?.since ?? moment)
                guard found.filled.contains(replica),
                    let filled = known.first(where: { $0.ownership.isFilled(replica) }),
                    let span = span(of: stream, in: keys, until: moment)
                else { continue }
                starts.append((replica, max(filled.since, span.lowerBound)))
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

    /// Streams of which nothing came since the horizon. Of a group with a leader somebody always goes on; of a replica that is
    /// lost or replaced nobody says so.
    func streams(endedBefore horizon: Sequencer) -> Set<TableID> {
        var newest: [GroupID: Sequencer] = [:]
        for run in archive.sets.lazy.flatMap(\.runs) where run.group.isStream {
            newest[run.group] = max(newest[run.group] ?? .zero, run.mark)
        }
        // The first one may be there before any change is.
        for page in archive.pages where page.header.group.isStream {
            newest[page.header.group] = max(newest[page.header.group] ?? .zero, page.header.floor)
        }
        return Set(newest.filter { $0.value < horizon }.map { TableID(stream: $0.key) })
    }

    /// Whether no moment from the horizon on needs what such a stream has from this key on: others lead there.
    /// Otherwise it is part of the last way to the records. `answers`: by virtual range, since each takes a look at all its streams.
    func isOutlived(
        _ key: Bytes, _ partitioning: Partitioning, at horizon: Sequencer,
        _ answers: inout [KeyRange: Bool]
    ) -> Bool {
        let table = StreamKey.table(of: key)
        let keys = StreamKey.range(
            table, partitioning.routedRange(ofVirtualRange: StreamKey.virtualRange(of: key)))
        let answer = answers[keys] ?? (newest(keys) ?? .zero >= horizon)
        answers[keys] = answer
        return answer
    }
}

extension Partitioning {
    /// Routed keys of each virtual range of a HASH table, in order; all of another one.
    public var virtualRanges: [KeyRange] {
        guard case .hash(let count, _) = self else { return [.all] }
        return (0..<count).map { routedRange(ofVirtualRange: $0) }
    }
}
