// By which time a group judges deadlines: that of its sequencers, which only rises and is the same on every
// replica at the same place of the log.

import KVBase
import ValueCore

extension GroupState {
    /// Returns the time against which an operation logged with `sequencer` checks expiry: the later of the times of
    /// `sequencer` and of the group's floor. Taking over a shard may have raised the floor since the sequencer was
    /// issued.
    public func time(of sequencer: Sequencer) -> Timestamp { Timestamp(max(floor, sequencer)) }
}

/// The two times against which a leader checks expiry in a read that is not logged: the group time, and its own clock.
public struct ReadTime: Sendable {
    public enum Expiry: Sendable {
        case there
        /// The value has expired by the group time, so every later leader agrees.
        case over
        /// The value has expired only by this leader's clock. The next leader's clock may be behind, so no client may
        /// see the expiry until a log entry has passed the deadline.
        case ending
    }

    /// The time of the newest entry that is applied.
    private let group: Timestamp
    private let present: Timestamp

    /// `floor` is the group's sequencer floor. `clock` is the node's wall clock, in nanoseconds since 1970.
    public init(floor: Sequencer, clock: UInt64) {
        group = Timestamp(floor)
        present = max(group, Timestamp(milliseconds: clock / 1_000_000))
    }

    /// Whether the deadline has passed by the group's time or by the leader's clock.
    func hasPassed(_ deadline: Timestamp) -> Bool { present > deadline }

    public func expiry(of value: StoredValue) -> Expiry {
        value.isExpired(at: group) ? .over : value.isExpired(at: present) ? .ending : .there
    }

    /// Returns whether the value has expired and, for an inline hash that has not, an excerpt with the fields in
    /// `names`. Returns `.ending` without an excerpt if a field of the excerpt has expired only by this leader's clock.
    public func expiry(
        of value: StoredValue, _ names: FieldNames?
    ) throws(DatabaseError) -> (Expiry, HashExcerpt?) {
        let whole = expiry(of: value)
        guard case .there = whole, let names, value.kind == .hash else { return (whole, nil) }
        let excerpt = try value.excerpt(names, at: group)
        return excerpt.end < present ? (.ending, nil) : (.there, excerpt)
    }
}
