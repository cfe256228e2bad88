// Restores that go on after a gap, at an operator's explicit request.

import KVBase
import ShardCore

extension Coverage {
    /// Applies every readable change to the newest readable pages. A key whose last change is missing
    /// gets an older version, so the result may be a state that never existed.
    func planSkipping(
        _ gaps: [CoverageGap], of table: TableID, _ range: KeyRange, at moment: Sequencer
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
        let pieces = intervals.map { interval, bases in
            let base = bases.first { $0.isUsable && $0.start.floor <= moment }
            let floor = base?.start.floor ?? .zero
            return RestorePlan.Piece(
                range: interval, page: base?.page, floor: floor, moment: moment
            )
            .starting(at: lastFlush(of: table, interval, after: floor, until: moment))
        }
        let superseded = archive.superseded
        let sets = archive.sets.indices.filter { !superseded.contains(archive.sets[$0].name) }
        return RestorePlan(
            table: table, partitioning: partitioning, pieces: pieces,
            changes: changes(for: pieces, of: table, in: range, Set(sets)))
    }
}
