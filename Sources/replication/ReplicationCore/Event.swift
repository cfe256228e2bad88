// What can happen to a replica: the one door in.

import KVBase

/// How a read is made safe.
public enum ReadMode: UInt8, Hashable, Sendable {
    /// By the leader's lease: no message, trusts that monotonic clocks drift by less than the bound.
    case lease = 0
    /// By a heartbeat round to a majority after the request arrived: trusts no clock.
    case quorum = 1
}

public enum Event: Sendable {
    case message(from: ReplicaID, Message)
    /// Time passed: the shell calls at `Replica.deadline`, or up to about `Tuning.tickInterval`
    /// later.
    case tick
    /// The disk holds this state durably. Persist effects complete in the order they were issued.
    case persisted(PersistTicket)
    /// Payloads for the state machine, in order. Refused (effect `.proposalsRefused`) when not leader.
    case propose([Bytes])
    case changeMembership(MembershipChange, token: UInt64)
    /// The controller names this replica candidate for `term`. Ignored when not above its own term.
    case nominate(Term)
    case transferLeadership(to: ReplicaID)
    /// The majority is gone for good: these, this replica among them, are all that the group has from now
    /// on. Stands for election above the term.
    case reform([Member], Term)
    /// The process begins to take messages. What it found on its disk may be an older copy, of which a reminder will
    /// tell.
    case restarted
    /// A controller has admitted the node, and remembers that this replica had this committed entry; the first
    /// position where it remembers nothing.
    case reminded(of: LogPosition)
    /// The shell finds this replica unfit to lead (its disk does not answer): a leader gives up at
    /// once, without a successor. Others have no use for it.
    case stepDown
    case read(token: UInt64, ReadMode)
    /// The state machine has applied everything up to here.
    case applied(LogIndex)
    /// Entries up to here are durable in the engine and need not be kept. The core keeps what a
    /// caught-up follower may still need and reports the new floor (`Replica.compacted`).
    case compact(upTo: LogIndex)
    /// A snapshot from a leader is completely in the engine, durably, and replaces the whole log.
    case snapshotInstalled(position: LogPosition, membership: Membership, from: ReplicaID)
    /// A connection to the replica's node broke or was refused.
    case unreachable(ReplicaID)
    /// The snapshot on its way to this replica will hold everything up to `index`.
    case snapshotAdvanced(to: ReplicaID, index: LogIndex)
    /// The shell gave up (or finished) sending a snapshot to this replica.
    case snapshotSent(to: ReplicaID, position: LogPosition, succeeded: Bool)
    /// At a leader: this follower cannot use the log. It appears in `snapshotsNeeded`, unless it awaits one already.
    case snapshotRequested(by: ReplicaID)
    /// The engine was emptied to make room for a snapshot, after the shell durably stored the end of the log as `owed`.
    /// The log is emptied too; term, vote and promises stay.
    case recordsDropped(Membership)
    /// About the entries that are kept in files.
    case spill(SpillEvent)
}

/// Names one `persist` effect; rises by one with each.
public struct PersistTicket: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: PersistTicket, right: PersistTicket) -> Bool {
        left.number < right.number
    }
}
