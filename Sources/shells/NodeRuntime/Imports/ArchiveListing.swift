// What a backup has, as the readers of this node found it.

import BackupCore
import DataBackup
import KVBase
import ShardCore
import Synchronization

/// Looked at again once something is not as it says: objects come, and others take the place of old
/// ones.
final class ArchiveListing: Sendable {
    private let archive: DataArchive
    private let coverage = Mutex<Coverage?>(nil)

    init(_ archive: DataArchive) { self.archive = archive }

    /// Opens the records of a range of routed keys. Nothing is given where some would be missing.
    func open(
        _ records: ArchivedRecords, _ range: KeyRange
    ) throws(DatabaseError) -> ArchivedShard.Records {
        var reader = StateReader(archive, try plan(records, range))
        return reading { (bytesMax, emit) throws(DatabaseError) in
            try reader.read(bytesMax, into: emit)
        }
    }

    /// The same of a quorum table, from `start` on. `range`: all of a virtual range.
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

    /// It may be large: on a thread that has the time.
    func forget() { coverage.withLock { $0 = nil } }

    private func copies(
        _ records: ArchivedRecords, _ range: KeyRange
    ) throws(DatabaseError) -> StoredCopies {
        try coverage.withLock { (known) throws(DatabaseError) in
            // An earlier look may have come before the last changes of a replica, which alone had some write.
            if let copies = known?.copies(of: records.table, range, at: records.moment),
                copies.hasEveryWrite
            {
                return copies
            }
            let found = Coverage(try archive.load())
            known = found
            let copies = found.copies(of: records.table, range, at: records.moment)
            guard copies.isEnough else {
                // The next attempt finds what was put back meanwhile.
                archive.forgetDamage()
                throw DatabaseError(
                    .unavailable,
                    "the backup has too few replicas of table \(records.table) as they were at"
                        + " \(records.moment.utc); kvctl data-backup verify shows what is damaged")
            }
            return copies
        }
    }

    private func plan(
        _ records: ArchivedRecords, _ range: KeyRange
    ) throws(DatabaseError) -> RestorePlan {
        // Whoever comes second waits for the look of the first.
        try coverage.withLock { (known) throws(DatabaseError) in
            if let plan = try? known?.plan(records.table, range, at: records.moment) { return plan }
            let found = Coverage(try archive.load())
            known = found
            do throws(CoverageGap) {
                return try found.plan(records.table, range, at: records.moment)
            } catch {
                // The next attempt finds what was put back meanwhile.
                if case .unusable = error.reason { archive.forgetDamage() }
                throw DatabaseError(.unavailable, error.message)
            }
        }
    }
}
