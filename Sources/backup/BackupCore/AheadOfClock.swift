// Finds writes whose sequencers lie in the future, because a clock was ahead or was set back.

import KVBase

extension Archive {
    /// A table's backed-up changes whose sequencers lie in the future. They were written after `since`, and the highest
    /// sequencer is `last`.
    public struct Ahead: Hashable, Sendable {
        public var since: Sequencer
        public var last: Sequencer
    }

    /// Finds writes that a restore to `recoveryPoint` may lack although they were made before it, because their
    /// sequencers are ahead of `clock` (nanoseconds since 1970). Returns nil if the key range has no such writes.
    public func ahead(
        of clock: UInt64, _ table: TableID, _ range: KeyRange, at recoveryPoint: Sequencer
    ) -> Ahead? {
        var found: Ahead?
        /// For each group, its last watermark that is not in the future.
        var marks: [GroupID: Sequencer]?
        for set in sets {
            let late = set.parts.filter {
                $0.table == table && $0.last.time > clock && $0.last > recoveryPoint
                    && $0.range.overlaps(range)
            }
            guard let last = late.map(\.last).max() else { continue }
            let known = marks ?? marksBefore(clock)
            marks = known
            let former = set.runs.filter { $0.mark.time > clock }.map { known[$0.group] ?? .zero }
            guard let since = former.min(), since < recoveryPoint else { continue }
            found = Ahead(
                since: min(since, found?.since ?? since), last: max(last, found?.last ?? last))
        }
        return found
    }

    private func marksBefore(_ clock: UInt64) -> [GroupID: Sequencer] {
        var marks: [GroupID: Sequencer] = [:]
        for run in sets.flatMap(\.runs) where run.mark.time <= clock {
            marks[run.group] = max(marks[run.group] ?? .zero, run.mark)
        }
        return marks
    }
}
