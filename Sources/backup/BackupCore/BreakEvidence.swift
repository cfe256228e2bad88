import KVBase
import QuorumCore
import ReplicationCore
import ShardCore

/// What the listing of a backup's objects shows beyond the descriptions in an `Archive`.
public struct ListingFacts: Sendable {
    /// Data objects with unknown contents, and when each was written, in nanoseconds since 1970.
    public var unreadable: [(name: String, written: UInt64)] = []
    /// When the newest data object was written, in nanoseconds since 1970. Sequencers cannot show this, because they
    /// can be ahead of the clock.
    public var newestWrite = UInt64.max
    /// Why table names may be outdated: the newest catalog is unreadable, or there is none.
    public var catalogProblem: String?

    public init() {}
}

/// Decides whether a key's chain of backed-up changes is *broken*, because the backup shows that it
/// once went further, or merely ends.
///
/// Nodes upload independently, so after a crash the chains end at slightly different times. The
/// tolerances below, in nanoseconds, keep that from counting as a break.
struct BreakEvidence {
    private static let clockSkewMax: UInt64 = 5_000_000_000
    /// The longest expected time, in nanoseconds, from a moved shard's activation in its new group until the old group
    /// uploads its fence (the log entry that ends its writes to the shard).
    private static let fenceDelayMax: UInt64 = 10_000_000_000
    /// The longest expected delay of an upload, in nanoseconds, including the upload interval and retries.
    private static let uploadDelayMax: UInt64 = 60_000_000_000
    /// The longest normal pause in a group's log, in nanoseconds. Even an idle group logs a watermark every minute.
    private static let silenceMax: UInt64 = 180_000_000_000

    private let coverage: Coverage
    private let listing: ListingFacts
    /// The last time at which the cluster is known to have run, in nanoseconds since 1970.
    private let end: UInt64
    private let pages: [GroupID: [StoredPage]]
    private let unusablePages: [TableID: [StoredPage]]
    private let parts: [TableID: [ChangePart]]
    /// The events in which a group took over a moved shard, indexed by the group that gave the shard up.
    private var activations: [GroupID: [RangeEvent]] = [:]
    private let lastMarks: [GroupID: Sequencer]

    init(_ coverage: Coverage, _ listing: ListingFacts) {
        let archive = coverage.archive
        self.coverage = coverage
        self.listing = listing
        end = min(archive.newest.time, listing.newestWrite)
        pages = Dictionary(grouping: archive.pages, by: \.header.group)
        unusablePages = Dictionary(
            grouping: archive.pages.filter { !archive.isUsable($0.name) }, by: \.header.table)
        parts = Dictionary(grouping: archive.sets.flatMap(\.parts), by: \.table)
        lastMarks = Dictionary(
            archive.sets.flatMap(\.runs).map { ($0.group, $0.mark) }, uniquingKeysWith: max)
        for event in archive.sets.lazy.flatMap(\.runs).flatMap(\.events) {
            guard case .activated(let source, _) = event.kind else { continue }
            activations[source, default: []].append(event)
        }
    }

    /// Decides whether changes were lost at `stop`, where a range's backed-up changes end. If so, returns the gap with
    /// its most precise cause. Returns nil if nothing shows that there were later changes.
    func breakAt(_ stop: CoverageGap) -> CoverageGap? {
        let stop = attributed(stop)
        let known = stop.known ?? .zero
        let group: GroupID
        let isBroken: Bool
        switch stop.reason {
        case .dropped: return nil
        case .ends(let last, let index):
            group = last
            isBroken = hasPage(of: group, after: index) || hasLeft(group, after: stop)
        case .handover(let target):
            group = target
            isBroken = coverage.logs.hasHole(in: target, endingAfter: known)
        default: return stop
        }
        // A quorum table stays available while one of its replicas is down.
        guard isBroken || !group.isStream && isSilent(since: known) else { return nil }
        var found = stop
        found.reason = .stopsEarly(group)
        return found
    }

    /// Returns the gap `stop`, with its reason changed to `.unusable` if missing or damaged objects may hold the
    /// changes that it lacks.
    func attributed(_ stop: CoverageGap, until recoveryPoint: Sequencer = .highest) -> CoverageGap {
        guard !stop.isDrop else { return stop }
        let known = stop.known ?? .zero
        var names = (unusablePages[stop.table] ?? []).filter {
            $0.header.range.overlaps(stop.range) && $0.header.floor > known
                && $0.header.floor <= recoveryPoint
        }.map(\.name)
        names += listing.unreadable.filter {
            !Self.hasElapsed(Self.clockSkewMax, from: $0.written, to: min(known.time, end))
        }.map(\.name)
        guard !names.isEmpty else { return stop }
        var found = stop
        found.reason = .unusable(Set(names + stop.objects).sorted())
        return found
    }

    func isSilent(since known: Sequencer) -> Bool {
        Self.hasElapsed(Self.silenceMax, from: known.time, to: end)
    }

    func hasChanges(of table: TableID, in range: KeyRange, after recoveryPoint: Sequencer) -> Bool {
        parts[table]?.contains { $0.last > recoveryPoint && $0.range.overlaps(range) } ?? false
    }

    func changes(of table: TableID, after recoveryPoint: Sequencer) -> [ChangePart] {
        (parts[table] ?? []).filter { $0.last > recoveryPoint }
    }

    /// Returns the time at which the last of a table's gaps (`breaks`) ends, or nil if that is unknown. `later` holds
    /// the table's backed-up changes since the first gap began.
    func resumption(after breaks: [CoverageGap], _ later: [ChangePart]) -> Sequencer? {
        let lost = later.filter { !coverage.archive.isUsable($0.name) }
        let names = Set(lost.map(\.name))
        let isBounded = breaks.allSatisfy {
            if case .hole = $0.reason { return true }
            return !$0.objects.isEmpty && names.isSuperset(of: $0.objects)
        }
        // The keys may have moved to any group during the gap.
        return isBounded ? lost.map(\.last).reduce(coverage.logs.endOfLastHole, max) : nil
    }

    private func hasPage(of group: GroupID, after index: LogIndex) -> Bool {
        pages[group]?.contains {
            $0.header.position.index > index
                && Self.hasElapsed(Self.uploadDelayMax, from: $0.header.floor.time, to: end)
        } ?? false
    }

    private func hasLeft(_ group: GroupID, after stop: CoverageGap) -> Bool {
        activations[group]?.contains { event in
            guard case .activated(_, let floor) = event.kind else { return false }
            return event.table == stop.table && event.range.overlaps(stop.range)
                && floor > stop.known ?? .zero
                && Self.hasElapsed(Self.fenceDelayMax, from: floor.time, to: end)
        } ?? false
    }

    private static func hasElapsed(_ time: UInt64, from start: UInt64, to end: UInt64) -> Bool {
        end > start && end - start > time
    }

    // MARK: Quorum tables

    /// Returns the gaps in the backups of a quorum table's replicas if a restore of `keys` at `point` would lose writes
    /// through them, and otherwise none. Most gaps lose nothing, since the other replicas have the same writes.
    func breaks(in keys: KeyRange, _ copies: StoredCopies, at point: Sequencer) -> [CoverageGap] {
        guard let ownership = copies.ownership else { return [] }
        var breaks: [CoverageGap] = []
        var intact: [ReplicaID] = []
        var goingFurther: [ReplicaID] = []
        var hasLaterChanges = false
        for replica in ownership.placement.members {
            let stream = TableID(streamOf: replica)
            let stops = coverage.evaluate(stream, keys, at: .highest).gaps
            // A new replica may not have stored anything yet.
            let own = stops.compactMap(breakAt).filter {
                $0.reason != .noPage || hasChanges(of: stream, in: keys, after: .zero)
            }
            breaks += own
            if own.isEmpty, copies.completeOwners.contains(replica) { intact.append(replica) }
            let last = lastMarks[GroupID(streamOf: replica)] ?? .zero
            if last > point || !own.isEmpty && !listing.unreadable.isEmpty {
                goingFurther.append(replica)
            }
            hasLaterChanges = hasLaterChanges || hasChanges(of: stream, in: keys, after: point)
        }
        let losesWrites =
            !ownership.canBeRead(from: intact) || !copies.hasEveryWrite
            || hasLaterChanges && ownership.canBeRead(from: goingFurther)
        return losesWrites ? breaks : []
    }

    /// Returns the unusable objects that keep the replicas' backups of a virtual range from
    /// reaching `recoveryPoint`.
    func objectsAtFault(in keys: KeyRange, at recoveryPoint: Sequencer) -> [String] {
        coverage.ownerships.streams(of: keys.start)
            .flatMap { coverage.evaluate($0.stream, keys, at: recoveryPoint).gaps }
            .flatMap { attributed($0, until: recoveryPoint).objects }
    }
}
