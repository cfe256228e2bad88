import KVBase

/// Raft timeouts and limits, which all replicas of a cluster must share. A lease is exclusive only
/// if the leader's lease (`leaseDuration` or `briefLeaseDuration`), shortened by
/// `clockDriftPermille`, ends before any follower's promise does.
public struct Tuning: Hashable, Sendable {
    public var tickInterval: Nanoseconds = .milliseconds(10)
    public var heartbeatInterval: Nanoseconds = .milliseconds(50)
    /// The time without requests after which a group sleeps, and then the time between its heartbeats.
    public var sleepInterval: Nanoseconds = .seconds(2)
    public var leaseDuration: Nanoseconds = .milliseconds(250)
    /// The shorter lease duration that a leader uses while heartbeats return promptly, so that a dead leader is
    /// replaced sooner. At most `leaseDuration`.
    public var briefLeaseDuration: Nanoseconds = .milliseconds(100)
    /// How long heartbeats must have returned promptly before brief leases are used.
    public var briefLeaseDelay: Nanoseconds = .seconds(1)
    /// The most that two monotonic clocks may drift apart, in thousandths.
    public var clockDriftPermille: UInt64 = 20
    /// The time without a leader or nomination, plus up to as much again at random, after which a
    /// follower starts a pre-vote.
    public var fallbackElectionTimeout: Nanoseconds = .milliseconds(1_500)
    /// The time after which a candidate asks again for missing votes. It gives up after
    /// `electionTimeout`.
    public var voteRetryInterval: Nanoseconds = .milliseconds(50)
    public var electionTimeout: Nanoseconds = .milliseconds(1_000)
    /// The time without responses from a majority after which a leader steps down.
    public var quorumLossTimeout: Nanoseconds = .milliseconds(1_000)
    /// The time after which a leadership transfer is abandoned.
    public var transferTimeout: Nanoseconds = .milliseconds(500)
    /// How long a leader waits before a transfer for its proposals to be applied, so that their
    /// clients get responses. It must be below `transferTimeout`.
    public var transferDrainTimeout: Nanoseconds = .milliseconds(250)
    /// The most bytes and entries in one append message, and the most append messages in flight to
    /// one follower.
    public var appendBytesMax = 1 << 20
    public var appendEntriesMax = 1_024
    public var appendsInFlightMax = 64
    /// The most payload bytes in flight to one follower. A follower that is far behind is sent that much in one turn of
    /// the leader's event loop, which delays heartbeats.
    public var bytesInFlightMax = 8 << 20
    /// The most payload bytes of applied entries that are replayed to a follower whose log is empty; beyond it, the
    /// follower gets a snapshot. Unlike the log, a snapshot is throttled, and is read and written off the event loop.
    public var replayBytesMax = 4 << 20
    /// The most payload bytes of compactable entries that are kept in memory for followers that lag a little.
    public var retainedBytesMax = 16 << 20
    /// The limit that replaces `retainedBytesMax` while a follower receives a snapshot. Without it, a large group under
    /// writes would send one snapshot after another.
    public var restoreBytesMax = 256 << 20
    /// The time without responses after which a follower that receives a snapshot loses its extra
    /// log retention.
    public var restoreTimeout: Nanoseconds = .seconds(10)
    /// The size at which a file of spilled entries is closed. It must be above zero.
    public var spillSegmentBytes = 16 << 20
    /// An unchanged `Message.retain` is repeated at this interval, in case it was lost.
    public var retainInterval: Nanoseconds = .seconds(2)
    /// The limit on uncommitted payload bytes, beyond which proposals are refused.
    public var uncommittedBytesMax = 64 << 20
    /// A learner may become a voter when it is at most this many entries behind.
    public var caughtUpEntriesMax: UInt64 = 1_024
    /// The most `Event.read`s that may wait for a majority at a time.
    public var quorumReadsMax = 4_096

    public init() {}

    /// Returns the next multiple of `heartbeatInterval`, at which the heartbeats of all groups of a node share frames.
    public func nextHeartbeat(after now: Instant) -> Instant {
        now + Nanoseconds(heartbeatInterval.count - now.nanoseconds % heartbeatInterval.count)
    }

    /// How long a follower that accepts a heartbeat promises not to vote for another leader.
    public func promiseDuration(isBrief: Bool) -> Nanoseconds {
        isBrief ? briefLeaseDuration : leaseDuration
    }

    /// Returns how long a leader relies on a follower's promise not to vote: the promise's duration, less the allowance
    /// for clock drift.
    func leaseLength(isBrief: Bool) -> Nanoseconds {
        let bond = promiseDuration(isBrief: isBrief)
        return bond - Nanoseconds(bond.count / 1_000 * clockDriftPermille)
    }
}
