// Which replica the target of a snapshot transfer pulls from.

import KVBase

public struct SnapshotSources: Sendable {
    /// How long pulls from followers may fail before the leader is used. A follower that is only a little behind
    /// recovers sooner.
    private static let patience = Nanoseconds.seconds(3)

    private var failures: [NodeID: (until: Instant, delay: Nanoseconds)] = [:]
    private var last = NodeID.none
    private var failingSince: Instant?
    /// When the leader first responded that it cannot continue the transfer, or nil if it has not since the last
    /// successful pull.
    private var stuckSince: Instant?

    public init() {}

    /// Returns the nodes to pull from, in order of preference: near followers, other followers, then the leader. If the
    /// controller has named `trusted` followers, all others are left out, since they may be slow, or are being replaced
    /// because their records are wrong.
    public static func candidates(
        leader: NodeID, followers: [NodeID], trusted: [NodeID]?, isNear: (NodeID) -> Bool
    ) -> [NodeID] {
        let usable = followers.filter { trusted?.contains($0) ?? true }
        return usable.filter(isNear) + usable.filter { !isNear($0) } + [leader]
    }

    /// Returns the first candidate that is not backing off, or nil to retry later. `staysWithLast` keeps the last
    /// source, which holds a view for this transfer. `avoidsLeader` uses the leader only after the others have failed
    /// for a while.
    public func choose(
        from candidates: [NodeID], staysWithLast: Bool, avoidsLeader: Bool = false, now: Instant
    ) -> NodeID? {
        if staysWithLast, last != .none, failures[last] == nil { return last }
        var candidates = candidates
        if avoidsLeader, candidates.count > 1, last != candidates.last,
            now - (failingSince ?? now) < Self.patience
        {
            candidates.removeLast()
        }
        if let ready = candidates.first(where: { failures[$0]?.until ?? .origin <= now }) {
            return ready
        }
        // A long delay only serves to prefer the others.
        let due = candidates.compactMap { node in
            failures[node].map { (node: node, age: (now + $0.delay) - $0.until) }
        }
        return due.filter { $0.age >= .seconds(1) }.max { $0.age < $1.age }?.node
    }

    public mutating func didSucceed(_ source: NodeID) {
        failures[source] = nil
        (last, failingSince, stuckSince) = (source, nil, nil)
    }

    /// Records a failed pull, and backs off from `source` exponentially, up to 60 s. A source that took long to fail
    /// (`waited`) is avoided for longer.
    public mutating func didFail(_ source: NodeID, after waited: Nanoseconds, now: Instant) {
        let doubled = (failures[source]?.delay ?? .milliseconds(50)) * 2
        let delay = min(max(doubled, waited * 8), .seconds(60))
        failures[source] = (now + delay, delay)
        failingSince = failingSince ?? now
    }

    /// Records the leader's response to a pull, and returns whether to restart the transfer from the beginning. The
    /// more bytes were copied, the longer it first waits for another source.
    ///
    /// `isAhead` means that the copy has records which are newer than the leader's log floor. A restarted leader may
    /// have applied less than that, and needs a majority to apply the rest again.
    public mutating func mustRestart(
        after response: SnapshotResponse.Kind?, isAhead: Bool, hasMajority: Bool,
        copiedBytes: UInt64, now: Instant
    ) -> Bool {
        guard response == .cannotContinue || response == .behind && isAhead && !hasMajority else {
            return false
        }
        let since = stuckSince ?? now
        stuckSince = since
        return now - since >= .seconds(3 + min(300, copiedBytes / (128 << 20)))
    }
}
