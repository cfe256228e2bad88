// Chooses recovery points at which a database is consistent.
//
// A collection spans many records, and a program changes many records, each with a sequencer of its own. All keys of a
// shard must therefore return to one point, and that point must not lie within a log entry. Watermarks, the floors of
// backup pages, the positions of range events and the ends of timestamps never do.

import KVBase
import ShardCore

extension Coverage {
    /// Plans the restore of a table at `recoveryPoint`, or for nil at the latest one. Unlike `plan(_:_:at:)`, it
    /// adjusts a database's recovery points so that no collection or multi-key write is restored in part.
    public func plan(
        restoring table: Table, _ range: KeyRange = .all, at recoveryPoint: Sequencer?
    ) throws(CoverageGap) -> RestorePlan {
        if let recoveryPoint {
            return try plan(table.id, range, at: points(of: table, containing: recoveryPoint))
        }
        let latest = try plan(table.id, range, at: nil)
        guard table.database != nil,
            latest.recoveryPoints.lowerBound < latest.recoveryPoints.upperBound
        else {
            return latest
        }
        var points = RecoveryPoints(latest.recoveryPoints.upperBound)
        for shard in atomicRanges(of: table, in: latest) {
            points.set(try latestCommonPoint(of: shard, in: latest), in: shard)
        }
        return try plan(table.id, range, at: points)
    }

    /// Returns the recovery points for a restore of `table` to `sequencer`. For the table of a Redis database they are
    /// moved forward so that no multi-key write is restored in part: normally to the last sequencer with the same time,
    /// since all entries that a leader logs in one event loop turn share their time.
    public func points(of table: Table, containing sequencer: Sequencer) -> RecoveryPoints {
        let end = Sequencer(endOf: sequencer.time)
        guard table.database != nil, sequencer < end else { return RecoveryPoints(sequencer) }
        var points = RecoveryPoints(end)
        let deletions = (flushes[table.id] ?? []) + (drops[table.id] ?? [])
        for event in deletions.filter({ $0.sequencer > sequencer && $0.sequencer <= end })
            .sorted(by: { $0.sequencer > $1.sequencer })
        {
            points.set(event.sequencer.previous, in: event.range)
        }
        // The stored log may end within the timestamp, after the entry that is wanted.
        for gap in evaluate(table.id, .all, at: end).gaps {
            guard let known = gap.known, known >= sequencer else { continue }
            for shard in table.partitioning.virtualRanges
            where shard.overlaps(gap.range) && known < points.earliest(in: shard) {
                points.set(known, in: shard)
            }
        }
        return points
    }

    /// Returns the key ranges that must each be restored to one point, because writes and collections may span them.
    private func atomicRanges(of table: Table, in latest: RestorePlan) -> [KeyRange] {
        let whole = KeyRange(
            start: latest.pieces.first?.range.start ?? [], end: latest.pieces.last?.range.end)
        guard table.partitioning == .range, !table.isIndivisible else {
            return table.partitioning.virtualRanges.filter { $0.overlaps(whole) }
        }
        // Only keys that different groups owned at the same time prove that `_keys` was split. The ends of two
        // chains may also lie before and after a move.
        let simultaneous =
            evaluate(table.id, whole, at: latest.recoveryPoints.lowerBound).plan ?? latest
        var ranges: [KeyRange] = []
        var owner: GroupID?
        for piece in simultaneous.pieces {
            if exchange(&owner, with: piece.owner) == piece.owner {
                ranges[ranges.count - 1].end = piece.range.end
            } else {
                ranges.append(piece.range)
            }
        }
        return ranges
    }

    /// Returns the latest point to which all keys of `shard` can be restored. Backup pages (full copies of key ranges)
    /// are uploaded independently of the log, so after a crash some are newer than the end of the backed-up log. Their
    /// keys are then restored to the log's end from older pages.
    private func latestCommonPoint(
        of shard: KeyRange, in latest: RestorePlan
    ) throws(CoverageGap) -> Sequencer {
        let ends = Set(latest.pieces(in: shard).map(\.recoveryPoint))
        var point = ends.min() ?? latest.recoveryPoints.lowerBound
        guard ends.count > 1 else { return point }
        while true {
            let gaps = evaluate(latest.table, shard, at: point).gaps
            guard let earliest = gaps.min(by: { $0.known ?? .zero < $1.known ?? .zero }) else {
                return point
            }
            // Going back across a break would lose writes without saying so.
            if let broken = gaps.first(where: { !$0.mayClose }) { throw broken }
            guard let known = earliest.known, known < point else { throw earliest }
            point = known
        }
    }
}
