// By which time a group judges deadlines: that of its sequencers, which only rises and is the same on every
// replica at the same place of the log.

import KVBase
import ValueCore

extension GroupState {
    /// The time by which an operation logged with `sequencer` judges expiry. It is at least that of the group's floor,
    /// which a shard that was taken over may have raised since.
    public func time(of sequencer: Sequencer) -> Timestamp { Timestamp(max(floor, sequencer)) }
}

/// The times by which a leader judges deadlines when it reads between two entries of its log.
public struct ReadTime: Sendable {
    public enum Expiry: Sendable {
        case there
        /// It has expired for good: every later leader knows that too.
        case over
        /// It has expired by this leader's clock alone. The next leader's may be behind, so no client may see the expiry until
        /// a log entry has passed the deadline.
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

    /// Whether a value has expired, and which of the requested fields of an inline hash exist. A single field may be expiring.
    public func expiry(
        of value: StoredValue, _ names: FieldNames?
    ) throws(DatabaseError) -> (Expiry, HashExcerpt?) {
        let whole = expiry(of: value)
        guard case .there = whole, let names, value.kind == .hash else { return (whole, nil) }
        let excerpt = try value.excerpt(names, at: group)
        return excerpt.end < present ? (.ending, nil) : (.there, excerpt)
    }
}
