// The timing and the bounds of a replica.

import KVBase

/// Raft timeouts and limits, which all replicas of a cluster must share. Lease reads are safe only
/// if the leader's lease (`leaseDuration` or `briefLeaseDuration`), shortened by
/// `clockDriftPermille`, ends before any follower's promise does.
public struct Tuning: Hashable, Sendable {
    public var tickInterval: Nanoseconds = .milliseconds(10)
    public var heartbeatInterval: Nanoseconds = .milliseconds(50)
    public var leaseDuration: Nanoseconds = .milliseconds(250)
    /// The lease that a leader uses while heartbeats return promptly. At most `leaseDuration`.
    public var briefLeaseDuration: Nanoseconds = .milliseconds(100)
    /// How long heartbeats must have returned promptly before brief leases are used.
    public var briefLeasePatience: Nanoseconds = .seconds(1)
    /// Most that two monotonic clocks may drift apart, in thousandths.
    public var clockDriftPermille: UInt64 = 20
    /// A follower that heard neither leader nor nomination for this long, plus up to as much again
    /// at random, nominates itself (after a pre-vote).
    public var fallbackElectionTimeout: Nanoseconds = .milliseconds(1_500)
    /// A candidate asks again for missing votes after this, and gives up after `electionTimeout`.
    public var voteRetryInterval: Nanoseconds = .milliseconds(50)
    public var electionTimeout: Nanoseconds = .milliseconds(1_000)
    /// A leader that had no majority for this long steps down.
    public var quorumLossTimeout: Nanoseconds = .milliseconds(1_000)
    /// A hand-over that did not succeed by then is given up.
    public var transferTimeout: Nanoseconds = .milliseconds(500)
    /// How long a leader waits before a transfer for its proposals to be applied, so that their
    /// clients get responses. It must be below `transferTimeout`.
    public var transferDrainTimeout: Nanoseconds = .milliseconds(250)
    /// Most bytes and entries in one append message, and most append messages in flight to one
    /// follower.
    public var appendBytesMax = 1 << 20
    public var appendEntriesMax = 1_024
    public var appendsInFlightMax = 64
    /// Limits the payload in flight to a follower. One that is far behind gets all of it in one
    /// turn of the leader's loop, which delays heartbeats.
    public var bytesInFlightMax = 8 << 20
    /// A follower without entries gets a snapshot if the applied log is longer. Unlike the log, a snapshot is throttled,
    /// and is read and written off the event loop.
    public var replayBytesMax = 4 << 20
    /// Payload bytes kept behind the compaction point for followers that lag a little.
    public var retainedBytesMax = 16 << 20
    /// The retention limit while a follower receives a snapshot. Without it, a large group under
    /// writes would send one snapshot after another.
    public var restoreBytesMax = 256 << 20
    /// That extra retention ends for a follower that is silent for longer than this.
    public var restorePatience: Nanoseconds = .seconds(10)
    /// A file of spilled entries is closed at this size. Above zero.
    public var spillSegmentBytes = 16 << 20
    /// An unchanged `Message.retain` is repeated at this interval, in case it was lost.
    public var retainInterval: Nanoseconds = .seconds(2)
    /// Payload bytes appended and not yet committed beyond which proposals are refused.
    public var uncommittedBytesMax = 64 << 20
    /// A learner may become a voter when it is at most this many entries behind.
    public var caughtUpEntriesMax: UInt64 = 1_024
    /// Most quorum reads that wait for a majority at a time.
    public var quorumReadsMax = 4_096

    public init() {}

    /// For how long a heartbeat binds the follower that accepts it.
    public func bond(isBrief: Bool) -> Nanoseconds { isBrief ? briefLeaseDuration : leaseDuration }

    /// How long a leader relies on a follower's promise.
    func leaseLength(isBrief: Bool) -> Nanoseconds {
        let bond = bond(isBrief: isBrief)
        return bond - Nanoseconds(bond.count / 1_000 * clockDriftPermille)
    }
}
