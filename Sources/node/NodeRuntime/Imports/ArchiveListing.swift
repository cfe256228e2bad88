import BackupCore
import DataBackup
import KVBase
import ShardCore
import Synchronization

/// Caches the listing of a backup's objects, and opens readers of its records. The backup is listed again when the
/// cache proves outdated, since objects are added and replaced.
final class ArchiveListing: Sendable {
    private let archive: DataArchive
    private let coverage = Mutex<Coverage?>(nil)
    private let skipsGaps: Bool
    /// Whether the controller has already read the backup's objects and reported which writes are lost with the damaged
    /// ones, so that this loss does not fail the restore.
    private let isAssessed: Bool
    private let newestSeen = Mutex(Sequencer.zero)

    init(_ archive: DataArchive, skipsGaps: Bool = false, isAssessed: Bool = false) {
        self.isAssessed = isAssessed
        self.archive = archive
        self.skipsGaps = skipsGaps
    }

    /// Opens a reader of a range of routed keys, or throws if the backup lacks some records and gaps are not skipped.
    /// `shard` is the shard's whole range, if `range` is only its last part.
    func open(
        _ records: ArchivedRecords, _ range: KeyRange, of shard: KeyRange? = nil,
        poll: () throws(DatabaseError) -> Void = {}
    ) throws(DatabaseError) -> ArchivedShard.Records {
        if skipsGaps, let next = try openAcrossGaps(records, shard ?? range, range.start, poll) {
            return next
        }
        var reader = StateReader(archive, try plan(records, range).plan)
        return reading { (bytesMax, emit) throws(DatabaseError) in
            try reader.read(bytesMax, into: emit)
        }
    }

    /// Opens a reader that skips gaps in the backup without breaking collections, or returns nil if that is not needed.
    private func openAcrossGaps(
        _ records: ArchivedRecords, _ shard: KeyRange, _ start: Bytes,
        _ poll: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> ArchivedShard.Records? {
        let (plan, coverage) = try plan(records, shard)
        guard
            let shardBreak = coverage.shardBreak(
                of: records.table, shard, before: records.recoveryPoint)
        else { return nil }
        do throws(DatabaseError) {
            var reader = try GapSkippingReader(archive, plan, shardBreak, from: start, poll: poll)
            return reading { (bytesMax, emit) throws(DatabaseError) in
                try reader.read(bytesMax, into: emit)
            }
        } catch {
            forget()
            throw error
        }
    }

    /// Opens a reader of a quorum table's records from `start` on, which draws on the backed-up copies of its replicas.
    /// `range` must be a whole virtual range.
    func openCopies(
        _ records: ArchivedRecords, _ range: KeyRange, from start: Bytes
    ) throws(DatabaseError) -> ArchivedShard.Records {
        var reader = CopiesReader(
            archive, try copies(records, range), of: records.table, from: start)
        return reading { (bytesMax, emit) throws(DatabaseError) in
            for record in try reader.next(bytesMax) { record.withUnsafeChange(emit) }
        }
    }

    private func reading(_ next: @escaping ArchivedShard.Records) -> ArchivedShard.Records {
        { [self] (bytesMax, emit) throws(DatabaseError) in
            do throws(DatabaseError) {
                try next(bytesMax, emit)
            } catch {
                forget()
                throw error
            }
        }
    }

    /// Frees the listing. It may be large, so call this off the event loop.
    func forget() { coverage.withLock { $0 = nil } }

    private func load() throws(DatabaseError) -> Coverage {
        let found = try archive.load()
        let seen = newestSeen.withLock { seen in
            seen = max(seen, found.newest)
            return seen
        }
        // Otherwise a lost mount would count as one more gap.
        guard !skipsGaps || found.newest == seen && seen != .zero else {
            throw DatabaseError(
                .refused, "objects have disappeared from the backup during the restore")
        }
        return Coverage(found, skipsGaps: skipsGaps)
    }

    private func copies(
        _ records: ArchivedRecords, _ range: KeyRange
    ) throws(DatabaseError) -> StoredCopies {
        try coverage.withLock { (known) throws(DatabaseError) in
            // An earlier look may have come before the last changes of a replica, which alone had some write.
            if let copies = known?.copies(of: records.table, range, at: records.recoveryPoint),
                copies.hasEveryWrite
            {
                return copies
            }
            let found = try load()
            known = found
            let copies = found.copies(of: records.table, range, at: records.recoveryPoint)
            var intact = found.archive
            intact.unusable = []
            let losesWrites =
                !isAssessed && !copies.hasEveryWrite && !found.archive.unusable.isEmpty
                && Coverage(intact).copies(of: records.table, range, at: records.recoveryPoint)
                    .hasEveryWrite
            guard copies.isEnough, !losesWrites else {
                // The next attempt finds what was put back meanwhile.
                archive.forgetDamage()
                let unusable = found.archive.unusable.sorted()
                let gap = CoverageGap(
                    table: records.table, range: range,
                    reason: unusable.isEmpty ? .tooFewReplicas : .unusable(unusable), known: nil,
                    next: nil)
                throw Self.failure(
                    gap,
                    latest: found.newest(of: records.table, range, until: records.recoveryPoint))
            }
            return copies
        }
    }

    private func plan(
        _ records: ArchivedRecords, _ range: KeyRange
    ) throws(DatabaseError) -> (plan: RestorePlan, coverage: Coverage) {
        // A second caller waits for the listing of the first.
        try coverage.withLock { (known) throws(DatabaseError) in
            if let known,
                let plan = try? known.plan(records.table, range, at: records.recoveryPoint)
            {
                return (plan, known)
            }
            let found = try load()
            known = found
            do throws(CoverageGap) {
                return (try found.plan(records.table, range, at: records.recoveryPoint), found)
            } catch {
                // The next attempt finds what was put back meanwhile.
                if case .unusable = error.reason { archive.forgetDamage() }
                let nearest = found.nearest(to: records.recoveryPoint, records.table)
                throw Self.failure(error, latest: nearest.before)
            }
        }
    }

    /// The error for a gap in the backup: `.malformed` if objects are unusable, and `.refused` if they may still
    /// appear.
    private static func failure(_ gap: CoverageGap, latest: Sequencer?) -> DatabaseError {
        let remedy =
            latest.map { "the latest restorable time is \($0.lastWholeMillisecond.utc)" }
            ?? "there is no earlier restorable time"
        let code: ErrorCode = if case .unusable = gap.reason { .malformed } else { .refused }
        return DatabaseError(code, "\(gap.message); \(remedy)")
    }
}
