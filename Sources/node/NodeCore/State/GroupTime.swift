// The time against which a group checks deadlines. It is the same on every replica at the same index of the log.

import KVBase
import ValueCore

extension GroupState {
    /// The group time: the time that the log has carried, or else that of the floor.
    public var time: Timestamp { loggedTime ?? Timestamp(floor) }

    /// Returns the time against which an operation logged with `sequencer` checks expiry. Without a logged time, it is
    /// the later of the times of `sequencer` and of the floor, which taking over a shard may have raised meanwhile.
    public func time(of sequencer: Sequencer) -> Timestamp {
        loggedTime ?? Timestamp(max(floor, sequencer))
    }

    /// Adopts the time of a batch, before its first step is applied.
    public mutating func beginBatch(at entry: EntryTime?) {
        (loggedTime, batchTime) = (entry?.groupTime(after: time), entry?.time)
    }

    /// Continues from `given`, the floor of a shard's former owner. The time rises too, so that records which expired
    /// there stay expired, but no further than clocks may differ: that floor may stem from a wrong clock.
    mutating func inherit(_ given: Sequencer) {
        floor = max(floor, given)
        guard let batchTime else { return }
        loggedTime = max(time, min(Timestamp(given), batchTime + EntryTime.leadMax))
    }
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

    /// `group` is the group time. `clock` is the cluster time, in nanoseconds since 1970.
    public init(group: Timestamp, clock: UInt64) {
        self.group = group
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
