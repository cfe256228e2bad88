import KVBase
import ReplicationCore

/// Decides when an import's leader may advance the cursor. A follower that lacks a slice cannot append that entry or
/// later writes, so the leader waits for a majority, and for every other member that responds and makes progress.
struct ImportQuorum: Sendable {
    static let silenceMax = Nanoseconds.seconds(1)
    static let stallMax = Nanoseconds.seconds(10)

    private struct Follower {
        var ingested: CopyPosition?
        var heardAt: Instant
        /// When the leader began to wait for this follower without seeing progress, or nil if it is not waiting.
        var stalledSince: Instant?
    }

    private var followers: [NodeID: Follower] = [:]
    private let began: Instant

    init(now: Instant) { began = now }

    mutating func receive(_ position: CopyPosition, from node: NodeID, now: Instant) {
        if followers[node]?.ingested == position {
            followers[node]?.heardAt = now
        } else {
            followers[node] = Follower(ingested: position, heardAt: now)
        }
    }

    /// Returns whether enough members have ingested up to `position` to advance the cursor there. Precondition: the
    /// leader itself has ingested that far.
    mutating func allowsAdvance(
        to position: CopyPosition, in membership: Membership, leader: NodeID, now: Instant
    ) -> Bool {
        var ready = [leader]
        var isWaiting = false
        for member in membership.all where member.node != leader {
            var follower = followers[member.node] ?? Follower(heardAt: began)
            guard now - follower.heardAt <= Self.silenceMax else { continue }
            if let ingested = follower.ingested, ingested >= position {
                ready.append(member.node)
                continue
            }
            let since = follower.stalledSince ?? now
            follower.stalledSince = since
            followers[member.node] = follower
            if now - since < Self.stallMax { isWaiting = true }
        }
        func hasMajority(_ voters: [Member]) -> Bool {
            let count = voters.count { ready.contains($0.node) }
            return voters.isEmpty || 2 * count > voters.count
        }
        return !isWaiting && hasMajority(membership.voters) && hasMajority(membership.outgoing)
    }
}
