// Whether a restore would be complete, and if not, what is missing. Verification, dry runs and
// restores all decide by this.

import KVBase
import ShardCore

public enum RestoreScope: Hashable, Sendable {
    /// All tables of a lost cluster. `hasMetadata` says whether its metadata backup has supplied
    /// their names.
    case cluster(hasMetadata: Bool)
    /// All tables of a running cluster, except those whose first backup is still in progress.
    case runningCluster
    case table(String, keys: KeyRange = .all)
}

public struct TableAssessment: Sendable {
    public let table: Table
    /// The point up to which a restore of the table has every write, if it does not skip gaps. Nil if the restore would
    /// lack whole key ranges.
    public fileprivate(set) var recoveryPoint: Sequencer?
    /// The latest point, not after the requested one, to which all of the table can be restored.
    public fileprivate(set) var latestRestorable: Sequencer?
    /// The period that contains all changes missing from the backup. A bound of `.zero` or `.highest` means that the
    /// start or end is unknown. Nil if the table is complete.
    public fileprivate(set) var missing: ClosedRange<Sequencer>?
    public fileprivate(set) var gaps: [CoverageGap] = []
    /// The names of the backup objects that a restore of the table reads.
    public fileprivate(set) var inputs: Set<String> = []

    public var isComplete: Bool { gaps.isEmpty }

    /// The names of the missing or damaged objects that cause the gaps. An object that vanished before a catalog listed
    /// it is not included, because its name is unknown.
    public var objects: [String] { Set(gaps.flatMap(\.objects)).sorted() }

    public var problem: String? {
        guard var cause = gaps.min(by: { $0.known ?? .zero < $1.known ?? .zero }) else {
            return nil
        }
        if !objects.isEmpty { cause.reason = .unusable(objects) }
        var text = "the backup of table \(table.name) is incomplete: \(cause.message)"
        if let missing, missing.lowerBound != .zero {
            text +=
                missing.upperBound == .highest
                ? "; writes after \(missing.lowerBound.utc) may be missing"
                : "; writes between \(missing.lowerBound.utc) and \(missing.upperBound.utc) may be missing"
        }
        guard let latestRestorable else { return text + "; it has no earlier restorable time" }
        return text + "; its latest restorable time is \(latestRestorable.lastWholeMillisecond.utc)"
    }
}

public struct RestoreAssessment: Sendable {
    /// The archive that was assessed, from which a restore must be planned.
    public let archive: Archive
    /// The assessed tables in order of ID, without dropped ones.
    public let tables: [TableAssessment]
    /// Everything that makes the restore incomplete: the name of a table, an object or "catalog", each with a message
    /// for the operator.
    public let problems: [(name: String, problem: String)]

    /// Assesses a restore to `recoveryPoint`, or for nil to the newest state of each key range.
    public init(
        _ archive: Archive, at recoveryPoint: Sequencer?,
        scope: RestoreScope = .cluster(hasMetadata: false), listing: ListingFacts = ListingFacts()
    ) {
        var present = archive.tables(at: recoveryPoint).sorted { $0.id < $1.id }
        let unfinished = archive.unfinished(among: present)
        var problems: [(name: String, problem: String)] = []
        var keys = KeyRange.all
        switch scope {
        case .table(let name, let range):
            present.removeAll { $0.name != name }
            keys = range
        case .runningCluster: present.removeAll { unfinished.contains($0.id) }
        case .cluster(let hasMetadata):
            // Catalogs are listed after the changes, so without any the listing may be cut short.
            if let problem = listing.catalogProblem, !hasMetadata || archive.catalogue.isEmpty {
                problems.append(("catalog", problem))
            }
            problems += archive.vanishedTables(besides: present, at: recoveryPoint ?? .highest).map
            {
                (
                    "recovered-\($0)",
                    "the backup has changes of table \($0), but neither its name nor its earlier records"
                )
            }
        }
        let assessor = TableAssessor(archive, listing, at: recoveryPoint)
        var tables = present.compactMap {
            assessor.assess($0, keys, isUnfinished: unfinished.contains($0.id))
        }
        if scope == .runningCluster { tables.removeAll(where: assessor.awaitsFirstBackup) }
        // With tables, an unreadable object counts against those that it may belong to.
        if tables.isEmpty, case .cluster = scope {
            problems += listing.unreadable.map {
                ($0.name, "backup object \($0.name) cannot be read, and may hold tables")
            }
        }
        self.archive = archive
        self.tables = tables
        self.problems =
            tables.compactMap { one in one.problem.map { (one.table.name, $0) } } + problems
    }

    public var isComplete: Bool { problems.isEmpty }

    /// The earliest of the tables' latest restorable times; nil if one has none.
    public var latestRestorable: Sequencer? {
        let times = tables.compactMap(\.latestRestorable)
        return times.count == tables.count ? times.min() : nil
    }

    /// The sorted names of the backup objects that the restore reads. The assessment is valid only if they are
    /// readable.
    public var inputs: [String] { Set(tables.flatMap(\.inputs)).sorted() }
}

private struct TableAssessor {
    private let coverage: Coverage
    private let evidence: BreakEvidence
    private let recoveryPoint: Sequencer?
    /// When each table got its latest name.
    private let namedAt: [TableID: Sequencer]

    init(_ archive: Archive, _ listing: ListingFacts, at recoveryPoint: Sequencer?) {
        coverage = Coverage(archive)
        evidence = BreakEvidence(coverage, listing)
        self.recoveryPoint = recoveryPoint
        namedAt = Dictionary(archive.tables.map { ($0.table.id, $0.since) }, uniquingKeysWith: max)
    }

    /// Assesses whether `keys` of `table` can be restored completely. `isUnfinished` means that an earlier restore was
    /// still filling the table. Returns nil if the backed-up logs show that it was dropped, which the catalog may not
    /// show yet.
    func assess(_ table: Table, _ keys: KeyRange, isUnfinished: Bool) -> TableAssessment? {
        let keys = table.partitioning == .range ? keys : .all
        guard var result = table.quorum == nil ? chains(of: table, keys) : streams(of: table) else {
            return nil
        }
        if isUnfinished {
            result = TableAssessment(table: table)
            result.gaps = [
                CoverageGap(
                    table: table.id, range: keys, reason: .unfinished, known: nil, next: nil)
            ]
        }
        if let start = result.gaps.map({ $0.known ?? .zero }).min() {
            let later = Set(result.gaps.map(\.table)).sorted().flatMap {
                evidence.changes(of: $0, after: start)
            }
            let end = evidence.resumption(after: result.gaps, later) ?? .highest
            result.missing = start...max(start, end)
            // A restore that skips gaps reads these too.
            let wanted = later.filter { $0.first <= recoveryPoint ?? .highest }
            result.inputs.formUnion(wanted.map(\.name).filter(coverage.archive.isUsable))
        }
        return result
    }

    /// Whether the table is incomplete only because it is new, and its first copy or creation is not uploaded yet.
    func awaitsFirstBackup(_ result: TableAssessment) -> Bool {
        let since = namedAt[result.table.id] ?? .highest
        return !result.isComplete
            && result.gaps.allSatisfy { $0.known == nil && $0.objects.isEmpty }
            && !evidence.isSilent(
                since: since == .zero ? coverage.archive.oldest ?? .highest : since)
    }

    private func chains(of table: Table, _ keys: KeyRange) -> TableAssessment? {
        let stops = coverage.evaluate(table.id, keys, at: recoveryPoint ?? .highest).gaps
        // A restore that was cancelled and repeated uses the ID of a dropped table.
        let since = namedAt[table.id] ?? .zero
        if stops.contains(where: { $0.isDrop && $0.known ?? .zero >= since }) { return nil }
        var result = TableAssessment(table: table)
        result.gaps = stops.compactMap { stop in
            if let recoveryPoint { return evidence.attributed(stop, until: recoveryPoint) }
            return stop.isDrop ? stop : evidence.breakAt(stop)
        }
        do throws(CoverageGap) {
            let plan = try coverage.plan(restoring: table, keys, at: recoveryPoint)
            result.recoveryPoint = plan.recoveryPoints.lowerBound
            result.inputs = plan.objects
        } catch {
            // No chain is broken, but those of a database have no point in common.
            if result.isComplete { result.gaps = [evidence.attributed(error)] }
        }
        result.latestRestorable =
            stops.isEmpty
            ? recoveryPoint : coverage.nearest(to: recoveryPoint ?? .highest, table.id, keys).before
        if !result.isComplete, let latest = result.latestRestorable {
            result.inputs.formUnion(
                coverage.evaluate(table.id, keys, at: latest).plan?.objects ?? [])
        }
        return result
    }

    private func streams(of table: Table) -> TableAssessment {
        var result = TableAssessment(table: table)
        let ranges = table.partitioning.virtualRanges
        var points: [Sequencer] = []
        for range in ranges {
            let keys = StreamKey.range(table.id, range)
            func tooFew(after known: Sequencer?) -> CoverageGap {
                let names = evidence.objectsAtFault(in: keys, at: recoveryPoint ?? .highest)
                return CoverageGap(
                    table: table.id, range: range,
                    reason: names.isEmpty ? .tooFewReplicas : .unusable(names), known: known,
                    next: nil)
            }
            guard let point = coverage.newest(of: table.id, range, until: recoveryPoint) else {
                result.gaps.append(tooFew(after: nil))
                continue
            }
            let copies = coverage.copies(of: table.id, range, at: point)
            for copy in copies.copies { result.inputs.formUnion(copy.plan.objects) }
            var breaks = evidence.breaks(in: keys, copies, at: point)
            if point == recoveryPoint {
                breaks.removeAll { copies.hasEveryWrite || $0.known ?? .zero >= point }
            } else if breaks.isEmpty, recoveryPoint != nil || evidence.isSilent(since: point) {
                breaks = [tooFew(after: point)]
            }
            // Otherwise a write may have been on a broken replica alone.
            if copies.hasEveryWrite { for index in breaks.indices { breaks[index].known = point } }
            let known = breaks.reduce(point) { min($0, $1.known ?? .zero) }
            if known != .zero { points.append(known) }
            result.gaps += breaks
        }
        guard points.count == ranges.count, var latest = points.min() else { return result }
        if recoveryPoint == nil || result.isComplete { result.recoveryPoint = latest }
        for _ in 0..<Coverage.triesMax {
            let ends = ranges.compactMap { coverage.newest(of: table.id, $0, until: latest) }
            guard ends.count == ranges.count, let end = ends.min() else { break }
            guard exchange(&latest, with: end) == end else { continue }
            result.latestRestorable = end
            break
        }
        return result
    }
}

extension Archive {
    /// Returns the tables of which the backup has changes, but no name, creation event or full copy.
    fileprivate func vanishedTables(besides present: [Table], at recoveryPoint: Sequencer)
        -> [TableID]
    {
        func source(_ table: TableID, _ range: KeyRange) -> TableID {
            table.isStream ? StreamKey.table(of: range.start) : table
        }
        var changed: Set<TableID> = []
        for part in sets.lazy.flatMap(\.parts)
        where part.name != ChangePart.gone && part.first <= recoveryPoint {
            changed.insert(source(part.table, part.range))
        }
        for event in sets.lazy.flatMap(\.runs).flatMap(\.events) {
            switch event.kind {
            case .created, .dropped: changed.remove(source(event.table, event.range))
            default: break
            }
        }
        return changed.subtracting(present.map(\.id) + tables.map(\.table.id)).sorted()
    }
}
