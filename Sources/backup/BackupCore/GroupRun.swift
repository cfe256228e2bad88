// Pieces of a group's log whose changes are stored, and what in them says where keys went.

import KVBase
import ReplicationCore
import ShardCore

/// The entries behind `before` up to `through`: every change that applying them made is stored.
///
/// Runs of a group join where the one goes on at the position that the other holds, index and term. They may overlap.
public struct GroupRun: Hashable, Sendable {
    public var group: GroupID
    /// The entry that it goes on from.
    public var before: LogPosition
    /// The first entry of each term that begins within the run, in order. Most runs have none.
    public var terms: [LogPosition]
    public var through: LogIndex
    /// The highest sequencer that entries up to `through` were logged with (`CommandBatch.last`): all later ones have a
    /// higher one. **Not the group's floor**, which an activation raises above entries that are under way.
    public var mark: Sequencer
    /// Only what its keys were at `through` is known, not what they were in between. Such a run has no events.
    public var isSpan: Bool
    /// In the order of the log.
    public var events: [RangeEvent]

    public init(
        group: GroupID, before: LogPosition, terms: [LogPosition] = [], through: LogIndex,
        mark: Sequencer, isSpan: Bool = false, events: [RangeEvent] = []
    ) {
        self.group = group
        self.before = before
        self.terms = terms
        self.through = through
        self.mark = mark
        self.isSpan = isSpan
        self.events = events
    }

    /// Where its last entry stands: the next run goes on from there.
    public var end: LogPosition { LogPosition(index: through, term: term(at: through)) }

    /// Of the entry at `index`, which lies between `before` and `through`.
    func term(at index: LogIndex) -> Term {
        terms.last { $0.index <= index }?.term ?? before.term
    }

    /// Whether it holds the log behind `position`, or a part of it.
    func goesOn(from position: LogPosition) -> Bool {
        before.index <= position.index && position.index < through
            && term(at: position.index) == position.term
    }

    /// Both as one; nil when they do not join, or a moment would be lost by it.
    public func joined(with next: GroupRun) -> GroupRun? {
        guard group == next.group, !isSpan, !next.isSpan, before.index <= next.before.index else {
            return nil
        }
        // What the other one has besides is in this one too.
        if next.through <= through, term(at: next.through) == next.end.term { return self }
        guard next.goesOn(from: end) else { return nil }
        var whole = self
        whole.terms += next.terms.filter { $0.index > through }
        whole.events += next.events.filter { $0.index > through }
        whole.through = next.through
        // Of entries that were not logged with a sequencer there is none.
        whole.mark = max(mark, next.mark)
        return whole
    }

    /// As few as lead to the same moments, in order of group and index.
    public static func joined(_ runs: [GroupRun]) -> [GroupRun] {
        let sorted = runs.sorted {
            ($0.group, $0.before.index, $1.through) < ($1.group, $1.before.index, $0.through)
        }
        var whole: [GroupRun] = []
        for run in sorted {
            if let last = whole.last, let joined = last.joined(with: run) {
                whole[whole.count - 1] = joined
            } else {
                whole.append(run)
            }
        }
        return whole
    }
}

/// Something that happened to the keys of a range in one group. Only what took effect is an event: a command that was
/// refused or repeated is none. Splits and merges are none either: they move no key.
public struct RangeEvent: Hashable, Sendable {
    public enum Kind: Hashable, Sendable {
        /// The group has the keys from here on, and there is no record. The table is new.
        case created(Partitioning)
        /// Nothing changes here any more; `to` goes on above `floor`.
        case fenced(to: GroupID, floor: Sequencer)
        /// The group goes on with the keys above `floor`, those that `from` fenced with it. `from` is `.none` when the
        /// group takes back what it had fenced itself; then the floor means nothing.
        case activated(from: GroupID, floor: Sequencer)
        /// The table was dropped. A former copy of keys that are elsewhere goes without a word.
        case dropped
        /// In a stream: who holds the keys from here on.
        case placed(Ownership)
        /// After a revival the group goes on with whatever it has of the keys: no earlier state leads there.
        case adopted
        /// All records were deleted. Changes with the event's own sequencer come after that.
        case flushed
    }

    public var index: LogIndex
    /// Of the step that did it.
    public var sequencer: Sequencer
    public var table: TableID
    public var range: KeyRange
    public var kind: Kind

    public init(
        index: LogIndex, sequencer: Sequencer, table: TableID, range: KeyRange, kind: Kind
    ) {
        self.index = index
        self.sequencer = sequencer
        self.table = table
        self.range = range
        self.kind = kind
    }
}
