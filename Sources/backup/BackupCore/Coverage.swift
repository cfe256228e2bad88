// Finds which states a backup can restore, and from which objects. Only changes that connect to a
// known state without a gap are used.

import KVBase
import ReplicationCore
import ShardCore

/// Finds which states of a table an `Archive` can restore, without reading any record.
public struct Coverage {
    /// A known state of a key range, to which later changes can be applied.
    struct Base {
        var range: KeyRange
        var start: WalkStart
        /// The backup page (full copy of the keys) that holds this state, or nil for the empty state at the table's
        /// creation.
        var page: StoredPage?
        var partitioning: Partitioning
        var isUsable: Bool
    }

    public let archive: Archive
    let logs: LogIndexes
    /// Each table's known states from which a restore can start, sorted by their start keys.
    private let bases: [TableID: [Base]]
    /// For each table, the sorted keys that divide it into intervals whose keys have the same backup history.
    private let cuts: [TableID: [Bytes]]
    let ownerships: Ownerships
    let drops: [TableID: [RangeEvent]]
    let flushes: [TableID: [RangeEvent]]
    private(set) var skipsGaps: Bool

    /// With `skipsGaps`, restore plans use whatever is readable, instead of stopping at the first missing change.
    public init(_ archive: Archive, skipsGaps: Bool = false) {
        self.archive = archive
        self.skipsGaps = skipsGaps
        let logs = LogIndexes(archive)
        self.logs = logs
        var bases: [TableID: [Base]] = [:]
        var cuts: [TableID: [Bytes]] = [:]
        var drops: [TableID: [RangeEvent]] = [:]
        var flushes: [TableID: [RangeEvent]] = [:]
        func cut(_ table: TableID, _ range: KeyRange) {
            cuts[table, default: []] += [range.start] + (range.end.map { [$0] } ?? [])
        }
        for page in archive.pages {
            let header = page.header
            let start = WalkStart(
                group: header.group, position: header.position, floor: header.floor)
            bases[header.table, default: []].append(
                Base(
                    range: header.range, start: start, page: page,
                    partitioning: header.partitioning,
                    isUsable: archive.isUsable(page.name) && logs.isAboveLostChanges(start)))
            cut(header.table, header.range)
        }
        for (index, set) in archive.sets.enumerated() {
            for run in set.runs {
                for event in run.events {
                    cut(event.table, event.range)
                    if event.kind == .dropped { drops[event.table, default: []].append(event) }
                    if event.kind == .flushed { flushes[event.table, default: []].append(event) }
                    guard case .created(let partitioning) = event.kind else { continue }
                    let position = LogPosition(index: event.index, term: run.term(at: event.index))
                    let start = WalkStart(
                        group: run.group, position: position, floor: event.sequencer, set: index)
                    bases[event.table, default: []].append(
                        Base(
                            range: event.range, start: start, partitioning: partitioning,
                            isUsable: logs.isAboveLostChanges(start)))
                }
            }
            for part in set.parts where !archive.isUsable(part.name) {
                cut(part.table, part.range)
            }
        }
        ownerships = Ownerships(archive)
        self.drops = drops
        self.flushes = flushes
        self.bases = bases.mapValues { list in
            list.sorted { compareBytes($0.range.start, $1.range.start) < 0 }
        }
        self.cuts = cuts.mapValues { keys in
            var cuts: [Bytes] = []
            for key in keys.sorted(by: { compareBytes($0, $1) < 0 }) where key != cuts.last {
                cuts.append(key)
            }
            return cuts
        }
    }

    /// A copy of this value with `skipsGaps` off, so that its restore plans stop at the first missing change.
    var strict: Coverage {
        var strict = self
        strict.skipsGaps = false
        return strict
    }

    /// Plans the restore of a range of routed keys to `recoveryPoint`. With nil, each subrange gets its newest
    /// reachable state; `RestoreAssessment` tells whether later changes were lost.
    public func plan(
        _ table: TableID, _ range: KeyRange = .all, at recoveryPoint: Sequencer?
    ) throws(CoverageGap) -> RestorePlan {
        let (plan, gaps) = evaluate(table, range, at: recoveryPoint)
        if let gap = gaps.first { throw gap }
        guard let plan else {
            throw CoverageGap(table: table, range: range, reason: .noPage, known: nil, next: nil)
        }
        return plan
    }

    /// Returns the nearest times before and after `recoveryPoint` to which the whole range can be restored. Each is nil
    /// if none is found, and both are nil if `recoveryPoint` itself is restorable.
    public func nearest(
        to recoveryPoint: Sequencer, _ table: TableID, _ range: KeyRange = .all
    ) -> (before: Sequencer?, after: Sequencer?) {
        func search(
            _ step: ([CoverageGap]) -> Sequencer?
        ) -> Sequencer? {
            var point = recoveryPoint
            for _ in 0..<Self.triesMax {
                let gaps = evaluate(table, range, at: point).gaps
                if gaps.isEmpty { return point == recoveryPoint ? nil : point }
                guard let next = step(gaps), next != point else { return nil }
                point = next
            }
            return nil
        }
        return (
            search { gaps in
                let known = gaps.map(\.known)
                return known.contains(nil) ? nil : known.compactMap { $0 }.min()
            },
            search { gaps in
                let next = gaps.map(\.next)
                return next.contains(nil) ? nil : next.compactMap { $0 }.max()
            }
        )
    }

    /// Returns the latest unbroken period, up to `recoveryPoint`, to which all of `range` can be restored, or nil. With
    /// `awaitsLog`, a page (full copy of a key range) that is newer than the uploaded log is ignored, instead of
    /// starting a new period.
    public func span(
        of table: TableID, in range: KeyRange = .all, until recoveryPoint: Sequencer = .highest,
        awaitsLog: Bool = false
    ) -> ClosedRange<Sequencer>? {
        var (oldest, newest) = (Sequencer.zero, Sequencer.highest)
        for (interval, bases) in basesByInterval(of: table, in: range) {
            let usable = bases.filter { $0.isUsable && $0.start.floor <= recoveryPoint }
            guard var last = usable.first else { return nil }
            var cache = WalkCache()
            func end(from base: Base) -> Walk {
                logs.walk(
                    interval.start, of: table, from: base.start, until: recoveryPoint, along: &cache
                )
            }
            var chain = end(from: last)
            for older in usable.dropFirst() {
                guard awaitsLog, chain.obstacle?.mayClose == true, chain.known == last.start.floor
                else { break }
                let olderChain = end(from: older)
                guard olderChain.obstacle?.mayClose == true else { break }
                (last, chain) = (older, olderChain)
            }
            // Find the oldest base whose chain reaches as far.
            let first = usable.last { end(from: $0).known == chain.known } ?? last
            oldest = max(oldest, first.start.floor)
            newest = min(newest, chain.known)
        }
        return oldest <= newest && newest < .highest ? oldest...newest : nil
    }

    /// The most consecutive gaps that a search for a restorable time crosses. A backup with more of
    /// them is hardly usable.
    static let triesMax = 64

    // MARK: Helpers

    /// Plans the restore of `range` to `recoveryPoint`, or for nil to its newest state. Returns the plan and no gaps,
    /// or a nil plan and every gap that prevents the restore.
    func evaluate(
        _ table: TableID, _ range: KeyRange, at recoveryPoint: Sequencer?
    ) -> (plan: RestorePlan?, gaps: [CoverageGap]) {
        let recoveryPoint = skipsGaps ? recoveryPoint ?? archive.newest : recoveryPoint
        var pieces: [RestorePlan.Piece] = []
        var gaps: [CoverageGap] = []
        var sets: Set<Int> = []
        var partitioning: Partitioning?
        for (interval, bases) in basesByInterval(of: table, in: range) {
            switch state(of: interval, table, bases, at: recoveryPoint) {
            case .success(let found):
                partitioning = found.base.partitioning
                sets.formUnion(found.walk.sets)
                let piece = RestorePlan.Piece(
                    range: interval, page: found.base.page, floor: found.base.start.floor,
                    recoveryPoint: found.walk.known, owner: found.walk.owner
                ).starting(at: found.walk.flush)
                if let last = pieces.last, last.page == piece.page, last.floor == piece.floor,
                    last.recoveryPoint == piece.recoveryPoint, last.owner == piece.owner,
                    last.range.end == interval.start
                {
                    pieces[pieces.count - 1].range.end = interval.end
                } else {
                    pieces.append(piece)
                }
            case .failure(let gap): gaps.append(gap)
            }
        }
        if skipsGaps, let recoveryPoint, !gaps.isEmpty, !gaps.contains(where: \.isDrop),
            let plan = planSkipping(gaps, of: table, range, at: recoveryPoint)
        {
            return (plan, [])
        }
        guard gaps.isEmpty, let partitioning else { return (nil, gaps) }
        let plan = RestorePlan(
            table: table, partitioning: partitioning, pieces: pieces,
            changes: changes(for: pieces, of: table, in: range, sets))
        return (plan, [])
    }

    var tables: [TableID] { bases.keys.sorted() }

    /// Returns the sequencer of the last backed-up flush that deleted keys of `range`, after `floor` and up to
    /// `recoveryPoint`, or nil. A flush counts even if the backup has a gap before it.
    func lastFlush(
        of table: TableID, _ range: KeyRange, after floor: Sequencer,
        until recoveryPoint: Sequencer = .highest
    ) -> Sequencer? {
        flushes[table]?.filter {
            $0.sequencer > floor && $0.sequencer <= recoveryPoint && $0.range.overlaps(range)
        }.map(\.sequencer).max()
    }

    /// Divides `range` into intervals whose keys have the same backup history. Returns each interval with the known
    /// states from which its restore could start, newest first, including unusable ones.
    func basesByInterval(
        of table: TableID, in range: KeyRange = .all
    ) -> [(interval: KeyRange, bases: [Base])] {
        let bases = bases[table] ?? []
        var (next, open) = (0, [Base]())
        return intervals(of: table, in: range).map { interval in
            while next < bases.count, compareBytes(bases[next].range.start, interval.start) <= 0 {
                open.append(bases[next])
                next += 1
            }
            open.removeAll { !$0.range.contains(interval.start) }
            return (interval, open.sorted { $0.start.floor > $1.start.floor })
        }
    }

    /// Divides the range wherever the history of its keys may diverge.
    private func intervals(of table: TableID, in range: KeyRange) -> [KeyRange] {
        var bounds = [range.start]
        for cut in cuts[table] ?? [] where cut != range.start && range.contains(cut) {
            bounds.append(cut)
        }
        return bounds.indices.map { index in
            KeyRange(
                start: bounds[index], end: index + 1 < bounds.count ? bounds[index + 1] : range.end)
        }
    }

    /// Finds the starting state (one of `bases`, sorted newest first) and the later changes that restore `interval` at
    /// `recoveryPoint`, or returns the gap that prevents the restore. Only the newest usable state up to that point is
    /// tried, because an older state would have to pass through the same log.
    func state(
        of interval: KeyRange, _ table: TableID, _ bases: [Base], at recoveryPoint: Sequencer?
    ) -> Result<(base: Base, walk: Walk), CoverageGap> {
        let end = recoveryPoint ?? .highest
        let later = bases.last { $0.isUsable && $0.start.floor > end }?.start.floor
        guard let base = bases.first(where: { $0.isUsable && $0.start.floor <= end }) else {
            return .failure(
                CoverageGap(table: table, range: interval, reason: .noPage, known: nil, next: later)
            )
        }
        let walk = logs.walk(interval.start, of: table, from: base.start, until: end)
        guard let obstacle = walk.obstacle else { return .success((base, walk)) }
        var isDropped = false
        if case .dropped = obstacle { isDropped = true }
        // Without a recovery point, the end of the chain is the newest state, unless the table was
        // dropped.
        if recoveryPoint == nil, !isDropped { return .success((base, walk)) }
        return .failure(
            CoverageGap(
                table: table, range: interval, reason: obstacle, known: walk.known,
                next: [walk.next, later].compactMap { $0 }.min()))
    }

    func changes(
        for pieces: [RestorePlan.Piece], of table: TableID, in range: KeyRange, _ sets: Set<Int>
    ) -> [ChangePart] {
        let floor = pieces.map(\.floor).min() ?? .zero
        let recoveryPoint = pieces.map(\.recoveryPoint).max() ?? .zero
        return sets.sorted().flatMap { set in
            archive.sets[set].parts.filter { part in
                // Keys of a missing part are restored from other objects.
                part.table == table && part.range.overlaps(range) && part.last > floor
                    && part.first <= recoveryPoint && archive.isUsable(part.name)
            }
        }
    }
}
