// Whether the target of a snapshot transfer is to copy, as follows from the leader's leases.

import KVBase
import ReplicationCore

public struct SnapshotOrder: Sendable {
    private static let resyncRetry = Nanoseconds.seconds(60)

    /// The earliest time at which a replica whose records may differ from its peers' asks for a snapshot again.
    public private(set) var resyncDue = Instant.origin
    /// The current lease, with the leader that sent it and the time of its arrival. Without one the snapshot transfer
    /// is paused, and the replica goes on with its old records.
    public private(set) var current: (lease: SnapshotLease, leader: NodeID, heard: Instant)?
    /// The last fulfilled lease, kept because repetitions of it may still arrive.
    private var finished: (lease: UInt64, position: LogPosition)?

    public init() {}

    /// Records a lease from the leader. Returns the position to report if the replica needs no snapshot any more, or
    /// nil if it must copy one. `usable` is the replica's applied position, or nil if its records may be wrong or are
    /// being replaced.
    public mutating func receive(
        _ lease: SnapshotLease, from leader: NodeID, usable: LogPosition?, now: Instant
    ) -> LogPosition? {
        if let finished, finished.lease == lease.id { return finished.position }
        current = (lease, leader, now)
        guard let usable, usable.index >= lease.floor else { return nil }
        finish(at: usable)
        return usable
    }

    public mutating func finish(at position: LogPosition) {
        if let order = current.take() { finished = (order.lease.id, position) }
    }

    /// Postpones a resync whose snapshot does not fit on the disk, and returns true, if the group has no majority
    /// without this replica and the replica has applied the lease's floor. The replica then follows the log for a
    /// while, so that the deletes that would make room can commit.
    public mutating func postponeResync(applied: LogIndex, now: Instant) -> Bool {
        guard let lease = current?.lease, !lease.hasMajority, applied >= lease.floor else {
            return false
        }
        resyncDue = now + Self.resyncRetry
        return true
    }

    public mutating func drop() { current = nil }

    /// Drops a lease that has run out, or that the log has made unnecessary.
    public mutating func expire(usable: LogPosition?, isLeader: Bool, now: Instant) {
        guard let (lease, _, heard) = current else { return }
        let isReached = usable.map { $0.index >= lease.floor } ?? false
        if isReached || isLeader || now - heard > SnapshotLease.duration { drop() }
    }

    /// Returns whether to keep a partly copied snapshot. It is kept while there is a lease, or if `view`, the
    /// snapshot's newest log position, is ahead of `applied`.
    public func needsCopy(at view: LogPosition, applied: LogPosition) -> Bool {
        current != nil || applied.index < view.index && applied.term <= view.term
    }
}
