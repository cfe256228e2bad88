// The events that the runtime feeds to a replica, which are its only input.

import KVBase

public enum Event: Sendable {
    case message(from: ReplicaID, Message)
    /// Time has passed. The runtime sends this at `Replica.deadline`, or up to about
    /// `Tuning.tickInterval` later.
    case tick
    /// The `Persist` effect with this ticket is durable on disk. Persist effects complete in the order they were
    /// issued.
    case persisted(PersistTicket)
    /// Appends payloads for the state machine, in order. A replica that is not the leader sets
    /// `Effects.proposalsRefused`.
    case propose([Bytes])
    case changeMembership(MembershipChange, token: UInt64)
    /// The controller names this replica as the candidate for `term`. It is ignored unless that is
    /// above the replica's term.
    case nominate(Term)
    case transferLeadership(to: ReplicaID)
    /// Unsafe quorum recovery: the majority is permanently lost, so these members, including this replica, become the
    /// whole group. The replica campaigns in the term after the given one.
    case reform([Member], Term)
    /// The restarted process begins to receive messages. Its disk may be an older copy, so the replica stays out of
    /// elections until `witnessed` arrives or a timeout passes.
    case restarted
    /// The controllers have had their chance to reveal a rollback of the restarted replica's disk.
    case witnessed
    /// The replica's disk was reverted to an older copy, so it may lack entries and votes that others count on. It
    /// stays out of elections until a leader has brought it up to date.
    case rolledBack
    /// An earlier process of this replica knew this entry to be committed.
    case wasCommitted(LogPosition)
    /// The runtime finds this replica unfit to lead, as when its disk hangs. A leader steps down at
    /// once, without a successor; other roles ignore the event.
    case stepDown
    /// Asks a majority to confirm that this replica still leads. The token returns in `Effects.readsReady` or
    /// `Effects.readsRefused`.
    case read(token: UInt64)
    /// The state machine has applied all entries up to this index.
    case applied(LogIndex)
    /// Entries up to this index are durable in the engine and need not be kept. The replica keeps
    /// what a caught-up follower may still need, and reports the result in `Replica.compacted`.
    case compact(upTo: LogIndex)
    /// A snapshot from a leader is complete and durable in the engine, and replaces the whole log.
    case snapshotInstalled(position: LogPosition, membership: Membership, from: ReplicaID)
    /// A connection to the replica's node broke or was refused.
    case unreachable(ReplicaID)
    /// The node of a member of the sleeping group has missed heartbeats, and was last heard at `since`.
    case silent(ReplicaID, since: Instant)
    /// Ends the group's sleep, so that its leader gets a lease again.
    case wake
    /// The snapshot that is being sent to the follower `to` will include all entries up to `index`.
    case snapshotAdvanced(to: ReplicaID, index: LogIndex)
    /// The runtime has finished or abandoned sending a snapshot to the follower `to`.
    case snapshotSent(to: ReplicaID, position: LogPosition, succeeded: Bool)
    /// Tells a leader that this follower cannot catch up from the log and needs a snapshot. The follower then appears
    /// in `Effects.snapshotsNeeded`, unless it already awaits a snapshot.
    case snapshotRequested(by: ReplicaID)
    /// The engine was emptied to make space for a snapshot, after the runtime durably stored the
    /// end of the log as `RestoredState.owed`. The log is emptied too; term, vote and lease
    /// promises stay.
    case recordsDropped(Membership)
    /// An event about the log entries that are spilled to files.
    case spill(SpillEvent)
}

/// Identifies a `persist` effect. Tickets are consecutive.
public struct PersistTicket: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: PersistTicket, right: PersistTicket) -> Bool {
        left.number < right.number
    }
}
