// Which replica a pull goes to, and when to stop hoping for one.

import KVBase
import ReplicationCore

public struct SliceSource: Hashable, Sendable {
    public var group: GroupID
    public var node: NodeID

    public init(group: GroupID, node: NodeID) {
        self.group = group
        self.node = node
    }
}

/// Chooses the replica to pull slices from. It stays with a source until that fails, and a round ends when all have failed.
public struct SliceSources: Sendable {
    /// A replica that is far behind may also lack the shard, so a refusal is not believed at once.
    private static let patienceIfGone = Nanoseconds.seconds(1)
    /// Longer than a restart takes: the alternative is a copy of the whole group.
    private static let patience = Nanoseconds.seconds(20)

    private var failed: [SliceSource] = []
    private var failingSince: Instant?
    private var isGone = false
    private var wasRefused = false
    /// The former owner was revived and fenced again, so replicas may have copied different records from it.
    public private(set) var sawRevivedSource = false

    public init() {}

    /// The first choice: the former owner on the asker's node, in its zone, anywhere. `isLocalFenced`: whether its
    /// replica on the asker's node has applied the fence; nil if there is none.
    public static func formerOwners(
        _ placed: [NodeID], for asker: Member, isLocalFenced: Bool?, isNear: (NodeID) -> Bool
    ) -> [NodeID] {
        var others = placed.filter { $0 != asker.node }
        // Each replica starts with a different one, which spreads the reads.
        let first = Int(asker.replica.rawValue) % max(1, others.count)
        others = Array(others[first...]) + Array(others[..<first])
        var nodes = others.filter(isNear) + others.filter { !isNear($0) }
        if let isLocalFenced { nodes.insert(asker.node, at: isLocalFenced ? 0 : nodes.count) }
        return nodes
    }

    /// The second choice: the asker's leader, then the other members of its group.
    public static func peers(of asker: Member, in membership: Membership, leader: NodeID)
        -> [NodeID]
    {
        let followers = membership.all.map(\.node).filter { $0 != leader }
        return ([leader] + followers).filter { $0 != asker.node && $0 != NodeID.none }
    }

    /// Returns the next source among `candidates`, which are in order of preference. Nil ends the round.
    public mutating func choose(from candidates: [SliceSource], now: Instant) -> SliceSource? {
        if let source = candidates.first(where: { !failed.contains($0) }) { return source }
        failed.removeAll()
        failingSince = failingSince ?? now
        return nil
    }

    public mutating func didSucceed() { (failingSince, isGone, wasRefused) = (nil, false, false) }

    /// `code`: as `SliceSelection` and `ImportHints` throw it; nil unless the source's group had the records first.
    public mutating func didFail(_ source: SliceSource, with code: ErrorCode?) {
        failed.append(source)
        if code == .staleEpoch { sawRevivedSource = true }
        if code == .staleEpoch || code == .refused { wasRefused = true }
        if wasRefused || code == .fenced { isGone = true }
    }

    /// The former owner only answers queries for the log, and no peer has more.
    public func refuseSlices(at now: Instant) -> Bool { wasRefused && isExhausted(at: now) }

    public func isExhausted(at now: Instant) -> Bool {
        guard let failingSince else { return false }
        return now - failingSince >= (isGone ? Self.patienceIfGone : Self.patience)
    }
}
