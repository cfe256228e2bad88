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
    /// How long to retry after a source has said that the records are gone, since it may just be far behind.
    private static let patienceIfGone = Nanoseconds.seconds(1)
    /// How long to retry failing sources. It outlasts a restart, because giving up means copying the whole group.
    private static let patience = Nanoseconds.seconds(20)

    private var failed: [SliceSource] = []
    private var failingSince: Instant?
    private var isGone = false
    private var wasRefused = false
    /// Whether the former owner was fenced again after an unsafe quorum recovery, so that copies from it may differ.
    public private(set) var sawRevivedSource = false

    public init() {}

    /// Returns the nodes of the shard's former owner in order of preference: the requester's node, nodes in its zone,
    /// then the rest. The requester's node comes last if `isLocalFenced` is false, as when its replica of the former
    /// owner has not applied the fence. It is omitted if `isLocalFenced` is nil, which means that it has no such
    /// replica.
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

    /// The nodes to pull from when the former owner fails: the requester's leader, then the other members of its group.
    public static func peers(of asker: Member, in membership: Membership, leader: NodeID)
        -> [NodeID]
    {
        let followers = membership.all.map(\.node).filter { $0 != leader }
        return ([leader] + followers).filter { $0 != asker.node && $0 != NodeID.none }
    }

    /// Returns the first of `candidates` that has not failed in this round. If all have failed, returns nil and starts
    /// a new round.
    public mutating func choose(from candidates: [SliceSource], now: Instant) -> SliceSource? {
        if let source = candidates.first(where: { !failed.contains($0) }) { return source }
        failed.removeAll()
        failingSince = failingSince ?? now
        return nil
    }

    public mutating func didSucceed() { (failingSince, isGone, wasRefused) = (nil, false, false) }

    /// Records a failed pull. `code` is the error if the source belongs to the former owner, and otherwise nil.
    public mutating func didFail(_ source: SliceSource, with code: ErrorCode?) {
        failed.append(source)
        if code == .staleEpoch { sawRevivedSource = true }
        if code == .staleEpoch || code == .refused { wasRefused = true }
        if wasRefused || code == .fenced { isGone = true }
    }

    /// Whether all sources have failed and the former owner refused slices, so that the rest must go through the log.
    public func refuseSlices(at now: Instant) -> Bool { wasRefused && isExhausted(at: now) }

    public func isExhausted(at now: Instant) -> Bool {
        guard let failingSince else { return false }
        return now - failingSince >= (isGone ? Self.patienceIfGone : Self.patience)
    }
}
