// Where a group went on without its majority, and the backup has entries that the group lost by it.

import KVBase
import ReplicationCore

/// The stored runs of such a group are of two logs, which have other entries at the same indexes. Changes tell only their
/// sequencer, not their log: so a state of the later log can begin only above all that is stored of the former one.
struct Forks {
    /// The entries of one term that are known.
    private struct Stretch {
        var term: Term
        var first: LogIndex
        var last: LogIndex
        /// The highest of the runs that end in it.
        var mark = Sequencer.zero
    }

    /// Of each later log the first entry that is known, and the highest mark of the logs before it. In order of terms.
    private var forks: [(start: LogPosition, lostMark: Sequencer)] = []

    /// `runs`: of one group.
    init(_ runs: [GroupRun]) {
        var stretches: [Term: Stretch] = [:]
        for run in runs {
            let starts = [run.before] + run.terms
            let lasts = run.terms.map { $0.index.previous() } + [run.through]
            for (start, last) in zip(starts, lasts) {
                var stretch =
                    stretches[start.term]
                    ?? Stretch(term: start.term, first: start.index, last: last)
                stretch.first = min(stretch.first, start.index)
                stretch.last = max(stretch.last, last)
                if start.term == run.end.term { stretch.mark = max(stretch.mark, run.mark) }
                stretches[start.term] = stretch
            }
        }
        // In one log a term begins behind the end of all earlier ones.
        var open: [Stretch] = []
        for stretch in stretches.values.sorted(by: { $0.term < $1.term }) {
            var lostMark: Sequencer?
            while let lost = open.last, lost.last >= stretch.first {
                lostMark = max(lostMark ?? .zero, lost.mark)
                open.removeLast()
            }
            if let lostMark {
                forks.append((LogPosition(index: stretch.first, term: stretch.term), lostMark))
            }
            open.append(stretch)
        }
    }

    /// What a state has to know at least, to go on with entries of this term.
    func lostMark(before term: Term) -> Sequencer {
        forks.reduce(.zero) { $1.start.term <= term ? max($0, $1.lostMark) : $0 }
    }

    /// Whether the group went on without this entry.
    func isLost(_ position: LogPosition) -> Bool {
        forks.contains { $0.start.term > position.term && $0.start.index <= position.index }
    }

    /// The parts of a run in front of each fork that it reaches over: these entries may be of the former log too.
    func beginnings(of run: GroupRun) -> [GroupRun] {
        guard !run.isSpan else { return [] }
        return forks.map(\.start).filter {
            run.terms.contains($0) && $0.index.previous() > run.before.index
        }.map { start in
            // Nobody knows the mark in the midst of a run.
            GroupRun(
                group: run.group, before: run.before,
                terms: run.terms.filter { $0.index < start.index },
                through: start.index.previous(), mark: .zero,
                events: run.events.filter { $0.index < start.index })
        }
    }
}
