// Plans the restore of a quorum table, which needs the backups of a read quorum for each virtual
// range.

import BackupCore
import ControllerCore
import KVBase
import ShardCore

extension RestoreInquiry {
    /// How long after a recovery point, in nanoseconds, the restore waits for a live replica to upload its changes up
    /// to that point.
    private static let arrivalTime: UInt64 = 7_000_000_000

    func planCopies(_ source: Table, _ coverage: Coverage) throws(DatabaseError) -> RestoreRequest {
        // Each owner orders writes on its own, so no record's sequencer is a common recovery point.
        if let recoveryPoint, recoveryPoint != Sequencer(endOf: recoveryPoint.time) {
            throw DatabaseError(
                .invalidRequest,
                "table \(table) is a quorum table: --at must be a time, not the sequencer of a record"
            )
        }
        var recoveryPoints: [Sequencer] = []
        var hasEveryWrite = true
        var plans: [RestorePlan] = []
        // Both for look-up only. Several virtual ranges lie in one object.
        var bytes: [String: UInt64] = [:]
        var ahead: [TableID: Bool] = [:]
        for range in source.partitioning.virtualRanges {
            guard let time = recoveryPoint ?? coverage.newest(of: source.id, range) else {
                throw tooFew(source, coverage, mayCome: false)
            }
            var found = coverage.copies(of: source.id, range, at: time)
            guard found.isEnough else {
                throw tooFew(source, coverage, mayCome: found.mayGrow || found.copies.isEmpty)
            }
            found.distrust { stream in
                let isAhead = ahead[stream] ?? self.isAhead(stream, coverage)
                ahead[stream] = isAhead
                return isAhead
            }
            guard found.isEnough else { throw aheadOfClock }
            if !found.hasEveryWrite {
                if found.mayGrow, let clock, clock < time.time + Self.arrivalTime {
                    throw DatabaseError(
                        .unavailable,
                        "not all replicas of table \(table) have backed up that point in time yet")
                }
                hasEveryWrite = false
            }
            recoveryPoints.append(time)
            plans += found.copies.map(\.plan)
            for plan in found.copies.map(\.plan) {
                for page in plan.pieces.compactMap(\.page) { bytes[page.name] = page.bytes }
                for part in plan.changes { bytes["\(part.name) \(part.table)"] = part.bytes }
            }
        }
        var request = RestoreRequest(
            records: ArchivedRecords(
                cluster: cluster, table: source.id, recoveryPoint: recoveryPoints.max() ?? .zero,
                keys: keys),
            source: source, name: name, recoveryPoints: recoveryPoint == nil ? recoveryPoints : [],
            bytes: bytes.values.reduce(0, +))
        request.hasEveryWrite = hasEveryWrite
        request.uncompressedBytes = estimateSize?(plans)
        return request
    }

    /// Whether the quorum replica that is backed up as `stream` has sequencers ahead of the clock, so that a restore to
    /// a time would miss some of its writes.
    private func isAhead(_ stream: TableID, _ coverage: Coverage) -> Bool {
        guard let recoveryPoint, let clock else { return false }
        return coverage.archive.ahead(of: clock, stream, .all, at: recoveryPoint) != nil
    }

    private var aheadOfClock: DatabaseError {
        DatabaseError(
            .refused,
            "table \(table) cannot be restored\(time): writes to its replicas have timestamps ahead of the clock "
                + "and would be missing; once the clock has caught up, retry with a later time"
        )
    }

    private func tooFew(_ source: Table, _ coverage: Coverage, mayCome: Bool) -> DatabaseError {
        let span = coverage.span(of: source)
        let isOld = span.map { recoveryPoint ?? .highest < $0.lowerBound } ?? false
        return DatabaseError(
            mayCome && !isOld ? .unavailable : .refused,
            "table \(table) cannot be restored\(time): for some keys the backup has fewer replicas than the read quorum"
                + (span.map {
                    "; it can be restored from \($0.lowerBound.utc) to \($0.latestRequestable.utc)"
                }
                    ?? ""))
    }
}
