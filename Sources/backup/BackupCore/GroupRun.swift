// Pieces of a group's log whose changes are stored, with the events that show where keys moved.

import KVBase
import ReplicationCore
import ShardCore

/// A range of one group's log entries, after `before` and up to `through`, whose changes are all
/// backed up.
///
/// Runs of a group join if one continues from a position, index and term, that the other contains.
/// They may overlap.
public struct GroupRun: Hashable, Sendable, ByteCodable {
    public var group: GroupID
    /// The entry just before the run.
    public var before: LogPosition
    /// The first entry of each term that begins within the run, in order. Most runs have none.
    public var terms: [LogPosition]
    public var through: LogIndex
    /// The watermark: the highest sequencer (`CommandBatch.last`) of the log entries up to `through`. All later entries
    /// have higher sequencers. It can be below the group's floor, which the activation of a moved shard raises above
    /// entries that are still in flight.
    public var mark: Sequencer
    /// Whether the run can restore only the state at `through`, and none within it. Such a run has no events.
    public var isSpan: Bool
    /// The creations, moves, flushes and drops of key ranges among the run's entries, in log order.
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

    /// The position of the last entry, from which the next run continues.
    public var end: LogPosition { LogPosition(index: through, term: term(at: through)) }

    /// Returns the term of the entry at `index`, which must lie between `before` and `through`.
    func term(at index: LogIndex) -> Term {
        terms.last { $0.index <= index }?.term ?? before.term
    }

    /// Whether the run contains log entries that follow `position`.
    func continues(from position: LogPosition) -> Bool {
        before.index <= position.index && position.index < through
            && term(at: position.index) == position.term
    }

    /// Returns one run that covers this run and `next`. Returns nil if `next` neither continues this run nor lies
    /// within it, or if either is a span (`isSpan`), since joining a span would lose recovery points.
    public func joined(with next: GroupRun) -> GroupRun? {
        guard group == next.group, !isSpan, !next.isSpan, before.index <= next.before.index else {
            return nil
        }
        // This run already contains all of the other one.
        if next.through <= through, term(at: next.through) == next.end.term { return self }
        guard next.continues(from: end) else { return nil }
        var whole = self
        whole.terms += next.terms.filter { $0.index > through }
        whole.events += next.events.filter { $0.index > through }
        whole.through = next.through
        // Entries that were logged without a sequencer have no watermark.
        whole.mark = max(mark, next.mark)
        return whole
    }

    /// Merges contiguous or overlapping runs of a group, except spans (`isSpan`). Sorts them by group and log index.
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

/// A change to the existence or ownership of a key range in one group. Refused or repeated commands
/// are not events, and neither are splits and merges, which move no key.
public struct RangeEvent: Hashable, Sendable, ByteCodable {
    public enum Kind: Hashable, Sendable {
        /// The table was created: the group owns the keys from here on, and they have no records.
        case created(Partitioning)
        /// The keys stop changing here and move to the group `to`, which gives them sequencers above `floor`.
        case fenced(to: GroupID, floor: Sequencer)
        /// The group took over the keys from the group `from`, whose writes to them ended at `floor`. If a move was
        /// rolled back and the group resumes its own keys, `from` is `.none` and `floor` is meaningless.
        case activated(from: GroupID, floor: Sequencer)
        /// The table was dropped. Deleting a former copy of moved keys is not an event.
        case dropped
        /// Records which replicas own the keys from this event on. It occurs only in the backup of a quorum table's
        /// replica.
        case placed(Ownership)
        /// After a quorum recovery, the group continues with the records that it has. Earlier
        /// backed-up states no longer lead to later ones.
        case adopted
        /// All records in the key range were deleted. Changes with the same sequencer as the event were made after the
        /// deletion.
        case flushed
    }

    public var index: LogIndex
    /// The sequencer of the log step that caused the event.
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
