import KVBase
import ReplicationCore

/// The heartbeat between two nodes that stands in for those of all their sleeping groups. Any frame of replication
/// messages counts as one, even an empty one.
public struct PeerPulse: Sendable {
    private enum Peer {
        case heard(at: Instant)
        /// The peer's silence has been reported.
        case silent
    }

    private var peer = Peer.silent
    /// The time until which a group of both nodes may sleep.
    private var neededUntil = Instant.origin

    public init() {}

    /// Records that a group of both nodes has fallen asleep. A group that stays idle repeats this in each interval.
    public mutating func didSleep(at now: Instant, _ tuning: Tuning) {
        neededUntil = now + tuning.sleepInterval + tuning.fallbackElectionTimeout
        // A silence that has already been reported would not wake this group.
        if case .silent = peer { peer = .heard(at: now) }
    }

    public mutating func didHear(at now: Instant) { peer = .heard(at: now) }

    /// Whether the peer expects a frame in each heartbeat interval.
    public func isNeeded(at now: Instant) -> Bool { now < neededUntil }

    /// Returns when the peer was last heard, once per silence, as soon as it has missed two heartbeats in a row.
    public mutating func takeSilence(at now: Instant, _ tuning: Tuning) -> Instant? {
        guard case .heard(let time) = peer, isNeeded(at: now),
            now - time >= tuning.heartbeatInterval * 3
        else { return nil }
        peer = .silent
        return time
    }
}
