// Restores that go on after a gap, at an operator's explicit request.

import KVBase
import ShardCore

/// The gaps in the backup of one shard, and the plan for its last state before them. `CollectionRollback` uses both to
/// keep collections intact in a restore that skips gaps.
public struct ShardBreak: Sendable {
    /// The ranges of routed keys whose changes may be missing. Empty if the backed-up changes of all keys just end at
    /// the same point.
    public let gaps: [KeyRange]
    /// The plan that restores the whole shard to its last state before the gaps; nil if there is none.
    public let earlier: RestorePlan?
}

extension Coverage {
    /// Returns the gaps in the backup of `shard` before `recoveryPoint`, with the plan for its last state before them.
    /// Returns nil if the table is known not to be a Redis database, and so has no collections.
    public func shardBreak(of table: TableID, _ shard: KeyRange, before recoveryPoint: Sequencer)
        -> ShardBreak?
    {
        let entries = archive.tables.filter { $0.table.id == table }
        guard entries.isEmpty || entries.contains(where: { $0.table.database != nil }) else {
            return nil
        }
        let strict = strict
        let stops = strict.evaluate(table, shard, at: recoveryPoint).gaps
        let end = strict.evaluate(table, shard, at: .highest).gaps.compactMap(\.known).max()
        let gaps = stops.filter { !$0.isEnd || $0.known != end }.map(\.range)
        guard !gaps.isEmpty else { return ShardBreak(gaps: [], earlier: nil) }
        return ShardBreak(gaps: gaps, earlier: strict.lastPlan(of: table, shard, recoveryPoint))
    }

    /// Plans the restore of `range` to its last restorable time before `recoveryPoint`, which itself must not be
    /// restorable. Returns nil if no such time is found.
    private func lastPlan(of table: TableID, _ range: KeyRange, _ recoveryPoint: Sequencer)
        -> RestorePlan?
    {
        nearest(to: recoveryPoint, table, range).before.flatMap {
            evaluate(table, range, at: $0).plan
        }
    }

    /// Plans a restore across `gaps`, which applies every readable change to the newest readable copies of the keys. A
    /// key whose last change is missing gets an older version, so the result may be a state that never existed.
    func planSkipping(
        _ gaps: [CoverageGap], of table: TableID, _ range: KeyRange, at recoveryPoint: Sequencer
    ) -> RestorePlan? {
        var range = range
        if table.isStream, !gaps.allSatisfy(\.isEnd) {
            // Leave out the replica's floor, which would declare the records that it lacks deleted.
            range.start = StreamKey.ofFloor(range.start) + [0]
        }
        let intervals = basesByInterval(of: table, in: range)
        guard
            let partitioning = intervals.lazy.flatMap(\.bases).first?.partitioning
                ?? archive.tables.first(where: { $0.table.id == table })?.table.partitioning
        else { return nil }
        // A split `_keys` is restored in the parts that it had before the gap.
        let earlier =
            partitioning == .range && !table.isStream
            ? strict.lastPlan(of: table, range, recoveryPoint) : nil
        let pieces = intervals.map { interval, bases in
            let base = bases.first { $0.isUsable && $0.start.floor <= recoveryPoint }
            let floor = base?.start.floor ?? .zero
            return RestorePlan.Piece(
                range: interval, page: base?.page, floor: floor, recoveryPoint: recoveryPoint,
                owner: earlier?.pieces(in: interval).first?.owner ?? .none
            )
            .starting(at: lastFlush(of: table, interval, after: floor, until: recoveryPoint))
        }
        let superseded = archive.superseded
        let sets = archive.sets.indices.filter { !superseded.contains(archive.sets[$0].name) }
        return RestorePlan(
            table: table, partitioning: partitioning, pieces: pieces,
            changes: changes(for: pieces, of: table, in: range, Set(sets)))
    }
}
