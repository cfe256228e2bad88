// A group of a simulated fleet, as its replicas know it: whatever the controller thinks, this is who belongs to it and
// who leads.

import KVBase
import ShardCore

/// Bytes that arrive at an even pace.
struct SimulatedCopy: Sendable {
    var begunAt: Instant
    var endsAt: Instant
    var bytes: UInt64

    /// Nothing ever arrives.
    static let never = SimulatedCopy(begunAt: .origin, endsAt: .distantFuture, bytes: 0)

    func isWhole(_ now: Instant) -> Bool { now >= endsAt }

    func bytes(_ now: Instant) -> UInt64 {
        isWhole(now) ? bytes : bytes.share((now - begunAt).count, of: (endsAt - begunAt).count)
    }
}

/// A shard that a group has taken over, and whose records still come.
struct ShardCopy: Sendable {
    var shard: ShardID
    var epoch: Epoch
    var group: GroupID
    var copy: SimulatedCopy
}

public struct SimulatedGroup: Sendable {
    struct Learner: Sendable {
        var place: Placement
        var copy: SimulatedCopy
    }

    public let id: GroupID
    public internal(set) var voters: [Placement]
    var learners: [Learner] = []
    var term = Term.none
    /// `.none`: nobody leads.
    public internal(set) var leader = ReplicaID.none
    /// Of the last entry, which all voters have.
    var index = LogIndex(1)
    /// What all its replicas digested lately, one of each shard; the replica is left out.
    private(set) var digests: [ShardDigest] = []

    init(_ id: GroupID, voters: [Placement]) {
        self.id = id
        self.voters = voters
    }

    /// Its replicas agree on a log entry.
    mutating func log() -> LogIndex {
        index = index.next()
        return index
    }

    private static let digestsMax = 16

    mutating func keep(_ digest: ShardDigest) {
        digests.removeAll { $0.shard == digest.shard }
        digests.append(digest)
        if digests.count > Self.digestsMax { digests.removeFirst() }
    }
}

/// A time in which nobody served a group.
public struct SimulatedOutage: Hashable, Sendable {
    public var group: GroupID
    public var from: Instant
    /// Nil while it lasts.
    public var to: Instant?
}
