import BackupCore
import ControllerCore
import KVBase
import ShardCore

/// An operator's request to restore a table, from which a restore is planned.
public struct RestoreInquiry: Sendable {
    /// A function that estimates how many uncompressed bytes the given plans restore, or returns nil if it cannot tell.
    public typealias SizeEstimator = @Sendable ([RestorePlan]) -> UInt64?

    public var table: String
    /// The point to restore to. Nil selects the newest one that the backup has for each key range.
    public var recoveryPoint: Sequencer?
    /// If set, selects the state just before a flush or drop, instead of `recoveryPoint`.
    public var deletion: DeletionQuery?
    var name: String
    /// The range of user keys to restore.
    public var keys: KeyRange
    /// The ID of the cluster that wrote the backup.
    var cluster: UInt64
    /// The approximate number of groups that would host the table.
    var groups: Int
    /// The current time in nanoseconds since 1970, if the recovery point is given as a time.
    public var clock: UInt64?
    /// Estimates the uncompressed size. Without it, a plan has only the compressed size.
    public var estimateSize: SizeEstimator?

    public init(
        table: String, recoveryPoint: Sequencer? = nil, deletion: DeletionQuery? = nil,
        name: String,
        keys: KeyRange = .all, cluster: UInt64, groups: Int, clock: UInt64? = nil
    ) {
        self.deletion = deletion
        self.table = table
        self.recoveryPoint = recoveryPoint
        self.name = name
        self.keys = keys
        self.cluster = cluster
        self.groups = groups
        self.clock = clock
    }

    private static let shardsPerGroup = 4
    /// The minimum size of a shard, in stored backup bytes, when a restored table is split by size. Smaller shards
    /// restore no faster.
    private static let shardBytesMin: UInt64 = 16 << 20

    /// Plans the restore of `table` from `archive`. If data is missing, it throws an error with the cause and the
    /// nearest recovery points: `.unavailable` if later uploads may supply the data, and otherwise `.refused`.
    public func plan(in archive: Archive) throws(DatabaseError) -> RestoreRequest {
        if let deletion {
            let coverage = Coverage(archive)
            let found = try coverage.deletion(of: table, deletion)
            var inquiry = self
            inquiry.recoveryPoint = found.sequencer.previous
            var request = try inquiry.plan(found.table, coverage, at: found.precedingPoints)
            request.setMembers = Self.members(
                with: found.table, in: archive.tables(at: inquiry.recoveryPoint))
            return request
        }
        let present = archive.tables(at: recoveryPoint)
        guard let source = present.first(where: { $0.name == table }) else {
            let named = Set(archive.tables.map(\.table.id))
            throw noTable(
                archive.entries(named: table), unnamed: present.filter { !named.contains($0.id) })
        }
        var request = try plan(source, Coverage(archive))
        request.setMembers = Self.members(with: source, in: present)
        if let recoveryPoint, let clock, source.quorum == nil,
            let ahead = archive.ahead(
                of: clock, source.id, source.partitioning == .range ? keys : .all, at: recoveryPoint
            )
        {
            throw DatabaseError(
                .refused,
                "table \(table) cannot be restored\(time): writes since \(ahead.since.lastWholeMillisecond.utc) have timestamps up to "
                    + "\(ahead.last.utc), ahead of the clock, and would be missing; use a time up to "
                    + "the first, or the second once it has passed")
        }
        return request
    }

    private static func members(with table: Table, in tables: [Table]) -> [String] {
        guard let set = table.colocation?.set else { return [] }
        return tables.filter { $0.colocation?.set == set }.map(\.name)
    }

    private func plan(
        _ source: Table, _ coverage: Coverage, at points: RecoveryPoints? = nil
    ) throws(DatabaseError) -> RestoreRequest {
        guard source.quorum == nil else { return try planCopies(source, coverage) }
        let range = source.partitioning == .range ? keys : .all
        let plan: RestorePlan
        do throws(CoverageGap) {
            plan =
                if let points {
                    try coverage.plan(source.id, range, at: points)
                } else {
                    try coverage.plan(restoring: source, range, at: recoveryPoint)
                }
        } catch {
            let nearest =
                recoveryPoint.map { coverage.nearest(to: $0, source.id, range) } ?? (nil, nil)
            throw refusal(error, nearest, source)
        }
        let cuts = cuts(of: plan)
        let ranges = plan.partitioning.shardRanges(cuts: cuts)
        let isUniform =
            recoveryPoint != nil && plan.recoveryPoints.lowerBound == plan.recoveryPoints.upperBound
        let recoveryPoints = isUniform ? [] : shardRecoveryPoints(of: plan, ranges)
        for (range, recoveryPoint) in zip(ranges, recoveryPoints)
        where plan.pieces(in: range).contains(where: { $0.recoveryPoint != recoveryPoint }) {
            do throws(CoverageGap) {
                _ = try coverage.plan(source.id, range, at: recoveryPoint)
            } catch {
                throw refusal(error, (nil, nil), source)
            }
        }
        var request = RestoreRequest(
            records: ArchivedRecords(
                cluster: cluster, table: source.id,
                recoveryPoint: plan.recoveryPoints.upperBound, keys: keys), source: source,
            name: name,
            cuts: cuts, recoveryPoints: recoveryPoints, bytes: plan.bytes)
        request.uncompressedBytes = estimateSize?([plan])
        request.wasSpread = Set(plan.pieces.map(\.owner)).subtracting([.none]).count > 1
        return request
    }

    /// Chooses the split keys of the restored table. They lie at the bounds of backup pages, so that few pages are read
    /// by two shards, and wherever the newest recovery point changes. If that makes too many shards, neighbouring
    /// ranges with similar recovery points share a shard, which is restored to the older point.
    private func cuts(of plan: RestorePlan) -> [Bytes] {
        guard plan.partitioning == .range else { return [] }
        if DatabaseID(tableName: name)?.hasTables == false, keys == .all { return [] }
        var spread: UInt64 = 0
        while true {
            let cuts = cuts(of: plan, spread: spread)
            let isPossible =
                cuts.count < Limits.initialShardsMax
                && cuts.reduce(0) { $0 + $1.count } <= Limits.splitBytesMax
            guard !isPossible, spread < Self.spreadMax else { return cuts }
            spread = max(1_000_000, spread * 2)
        }
    }

    /// The most by which the newest recovery points of the key ranges in one restored shard may differ, in nanoseconds.
    /// Beyond it, the table is refused rather than restored without its newest records.
    private static let spreadMax: UInt64 = 60_000_000_000

    /// Chooses split keys such that the newest recovery points in one shard differ by at most
    /// `spread` nanoseconds.
    private func cuts(of plan: RestorePlan, spread: UInt64) -> [Bytes] {
        let shards = min(max(1, groups * Self.shardsPerGroup), Limits.initialShardsMax / 2)
        let target = max(Self.shardBytesMin, plan.bytes / UInt64(shards))
        var cuts = keys.start.isEmpty ? [] : [keys.start]
        var gathered: UInt64 = 0
        var last: RestorePlan.Piece?
        /// The range of recovery points in the current shard.
        var (lowest, highest) = (Sequencer.highest, Sequencer.zero)
        for piece in plan.pieces {
            (lowest, highest) = (
                min(lowest, piece.recoveryPoint), max(highest, piece.recoveryPoint)
            )
            let isOther =
                spread == 0 ? lowest != highest : highest.time - lowest.time > spread
            // Transactions and collections of `_keys` must stay whole, so it is cut only where it was split.
            let mayCut = name != Table.keyspace || piece.owner != last?.owner
            if gathered >= target || isOther, mayCut, keys.contains(piece.range.start),
                cuts.last != piece.range.start
            {
                cuts.append(piece.range.start)
                gathered = 0
                (lowest, highest) = (piece.recoveryPoint, piece.recoveryPoint)
            }
            if piece.page != last?.page { gathered += piece.page?.bytes ?? 0 }
            last = piece
        }
        if let end = keys.end { cuts.append(end) }
        return cuts
    }

    /// For each shard in `ranges`, returns the newest point that all of its keys reach in `plan`.
    private func shardRecoveryPoints(of plan: RestorePlan, _ ranges: [KeyRange]) -> [Sequencer] {
        ranges.map { range in
            plan.pieces(in: range).map(\.recoveryPoint).min() ?? plan.recoveryPoints.lowerBound
        }
    }

    // MARK: All tables

    /// Plans the restores of all tables of a lost cluster in order of ID, and returns them with the problems that make
    /// them incomplete. A table with a gap in its backup is restored as it was before the gap, unless
    /// `source.skipsGaps` is set.
    static func all(
        from source: RestoreSource, _ assessment: RestoreAssessment, at recoveryPoint: Sequencer?,
        groups: Int, estimateSize: SizeEstimator? = nil
    ) -> (requests: [RestoreRequest], problems: [(table: String, problem: String)]) {
        let coverage = Coverage(assessment.archive)
        let skipping = source.skipsGaps ? Coverage(assessment.archive, skipsGaps: true) : coverage
        var requests: [RestoreRequest] = []
        var problems = assessment.problems.map { (table: $0.name, problem: $0.problem) }
        for found in assessment.tables where found.gaps.first?.reason != .unfinished {
            let (table, skipsGaps) = (found.table, source.skipsGaps && !found.isComplete)
            var inquiry = RestoreInquiry(
                table: table.name, recoveryPoint: recoveryPoint, name: table.name,
                cluster: source.cluster,
                groups: groups)
            inquiry.estimateSize = estimateSize
            if !found.isComplete, !skipsGaps, recoveryPoint != nil || found.recoveryPoint == nil {
                guard let latest = found.latestRestorable else { continue }
                inquiry.recoveryPoint = table.quorum == nil ? latest : latest.lastWholeMillisecond
            }
            do throws(DatabaseError) {
                var request = try inquiry.plan(table, skipsGaps ? skipping : coverage)
                (request.keepsID, request.skipsGaps) = (true, skipsGaps)
                (request.location, request.secrets) = (source.location, source.secrets)
                requests.append(request)
            } catch {
                problems.append((table.name, error.message))
            }
        }
        return (withSets(requests), problems)
    }

    /// Returns `requests` with each colocated table's request extended by the names and total size of all tables in its
    /// colocation set.
    private static func withSets(_ requests: [RestoreRequest]) -> [RestoreRequest] {
        // For look-up only.
        let sets = Dictionary(grouping: requests) { $0.source.colocation?.set }.mapValues {
            members in
            (
                names: members.map(\.name), bytes: members.map(\.tableBytes).reduce(0, +),
                wasSpread: members.contains(where: \.wasSpread)
            )
        }
        return requests.map { request in
            guard let number = request.source.colocation?.set, let set = sets[number] else {
                return request
            }
            var request = request
            (request.setMembers, request.setBytes) = (set.names, set.bytes)
            request.wasSpread = set.wasSpread
            return request
        }
    }

    // MARK: Words

    var time: String { recoveryPoint.map { " as it was at \($0.utc)" } ?? "" }

    private func noTable(_ entries: [TableEntry], unnamed: [Table]) -> DatabaseError {
        let others = unnamed.prefix(8).map(\.name).joined(separator: ", ")
        let times = entries.suffix(5).map { entry in
            (entry.since == .zero ? "" : "from \(entry.since.utc) ")
                + (entry.until.map { "until \($0.utc)" } ?? "until now")
        }
        return DatabaseError(
            .tableNotFound,
            "the backup has no table \(table)" + time
                + (times.isEmpty
                    ? "; see: kvctl backup points"
                    : ": there was one " + times.joined(separator: ", and one "))
                + (others.isEmpty ? "" : "; it lacks the names of: \(others)"))
    }

    private func keys(of gap: CoverageGap, _ partitioning: Partitioning) -> String {
        let start = gap.range.start.isEmpty ? nil : KeyText.bound(gap.range.start, of: partitioning)
        let end = gap.range.end.map { KeyText.bound($0, of: partitioning) }
        let bounds = [start.map { "from \($0)" }, end.map { "up to \($0)" }].compactMap { $0 }
        return bounds.isEmpty ? "" : " (keys \(bounds.joined(separator: " ")))"
    }

    private func refusal(
        _ gap: CoverageGap, _ nearest: (before: Sequencer?, after: Sequencer?), _ source: Table
    ) -> DatabaseError {
        let times = [nearest.before?.lastWholeMillisecond, nearest.after].compactMap { $0?.utc }
        return DatabaseError(
            gap.mayClose ? .unavailable : .refused,
            "table \(table) cannot be restored\(time): "
                + gap.message + keys(of: gap, source.partitioning)
                + (times.isEmpty
                    ? "" : "; it can be restored at " + times.joined(separator: " and at ")))
    }
}

extension ClosedRange<Sequencer> {
    /// The latest recovery point in this period that an operator can request as a time, which means the end of a whole
    /// millisecond. If the period has none, its lower bound.
    public var latestRequestable: Sequencer {
        Swift.max(lowerBound, upperBound.lastWholeMillisecond)
    }
}

extension Partitioning {
    /// Returns the routed key range of each shard of a restored table, in order. A RANGE table is split at the keys
    /// `cuts`; a HASH table ignores them and gets one shard per virtual range.
    public func shardRanges(cuts: [Bytes]) -> [KeyRange] {
        guard self == .range else { return virtualRanges }
        return (0...cuts.count).map {
            KeyRange(start: $0 == 0 ? [] : cuts[$0 - 1], end: $0 == cuts.count ? nil : cuts[$0])
        }
    }
}
