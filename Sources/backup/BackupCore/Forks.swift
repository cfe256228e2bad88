import KVBase
import ReplicationCore

/// Finds where a quorum recovery made a group's backed-up log fork into two branches with different entries at the same
/// indexes. Changes record only their sequencer, not their branch, so a restore along the later branch must start above
/// every sequencer of the abandoned one.
struct Forks {
    /// The known log entries of one term.
    private struct Stretch {
        var term: Term
        var first: LogIndex
        var last: LogIndex
        /// The highest sequencer bound (`GroupRun.mark`) of the backed-up log ranges that end in this term.
        var mark = Sequencer.zero
        /// The term of the entry just before `first`, or nil if no backed-up log range contains both entries.
        var previous: Term?

        /// Whether `entry`, of an earlier term, cannot be in the same log as these entries.
        func excludes(_ entry: LogPosition) -> Bool {
            entry.term < term && (entry.index >= first || entry.term > previous ?? term)
        }
    }

    /// For each fork, in order of terms: the first term of the surviving branch, and the highest sequencer that the
    /// abandoned branches reached.
    private var forks: [(stretch: Stretch, lostWatermark: Sequencer)] = []

    /// Finds the forks in the backed-up log ranges `runs`, which must all belong to one group.
    init(_ runs: [GroupRun]) {
        var stretches: [Term: Stretch] = [:]
        for run in runs {
            let starts = [run.before] + run.terms
            let lasts = run.terms.map { $0.index.previous() } + [run.through]
            var previous: Term?
            for (start, last) in zip(starts, lasts) {
                var stretch =
                    stretches[start.term]
                    ?? Stretch(term: start.term, first: start.index, last: last)
                stretch.first = min(stretch.first, start.index)
                stretch.last = max(stretch.last, last)
                stretch.previous = stretch.previous ?? previous
                if start.term == run.end.term { stretch.mark = max(stretch.mark, run.mark) }
                stretches[start.term] = stretch
                previous = start.term
            }
        }
        var log: [Stretch] = []
        for stretch in stretches.values.sorted(by: { $0.term < $1.term }) {
            var lostWatermark: Sequencer?
            while let lost = log.last,
                stretch.excludes(LogPosition(index: lost.last, term: lost.term))
            {
                lostWatermark = max(lostWatermark ?? .zero, lost.mark)
                log.removeLast()
            }
            if let lostWatermark { forks.append((stretch, lostWatermark)) }
            log.append(stretch)
        }
    }

    /// Returns the highest sequencer of the branches abandoned up to `term`. A restore that applies entries of `term`
    /// must start from a state that is at least this new.
    func lostWatermark(before term: Term) -> Sequencer {
        forks.reduce(.zero) { $1.stretch.term <= term ? max($0, $1.lostWatermark) : $0 }
    }

    /// Whether the group discarded this entry in a quorum recovery.
    func isLost(_ position: LogPosition) -> Bool {
        forks.contains { $0.stretch.excludes(position) }
    }

    /// For each fork inside `run`, returns the part of `run` before the fork. The abandoned branch of the log may share
    /// those entries, so a restore along it can use them.
    func beginnings(of run: GroupRun) -> [GroupRun] {
        guard !run.isSpan else { return [] }
        return forks.map(\.stretch).filter {
            $0.term <= run.end.term && run.before.index.next() < $0.first && $0.first <= run.through
        }.map(\.first).map { fork in
            // The watermark in the middle of a run is unknown.
            GroupRun(
                group: run.group, before: run.before,
                terms: run.terms.filter { $0.index < fork }, through: fork.previous(),
                mark: .zero, events: run.events.filter { $0.index < fork })
        }
    }
}
