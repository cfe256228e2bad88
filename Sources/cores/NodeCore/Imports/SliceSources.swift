// Which replica a pull goes to, and when to stop hoping for one.

import KVBase

public struct SliceSource: Hashable, Sendable {
    public var group: GroupID
    public var node: NodeID

    public init(group: GroupID, node: NodeID) {
        self.group = group
        self.node = node
    }
}

/// Stays with a source until it fails. A round ends when all have failed.
public struct SliceSources: Sendable {
    /// A replica that is far behind may also lack the shard, so a refusal is not believed at once.
    private static let patienceIfGone = Nanoseconds.seconds(1)
    /// Longer than a restart takes: the alternative is a copy of the whole group.
    private static let patience = Nanoseconds.seconds(20)

    private var failed: [SliceSource] = []
    private var failingSince: Instant?
    private var isGone = false

    public init() {}

    /// `candidates`: in order of preference. Nil ends the round.
    public mutating func choose(from candidates: [SliceSource], now: Instant) -> SliceSource? {
        if let source = candidates.first(where: { !failed.contains($0) }) { return source }
        failed.removeAll()
        failingSince = failingSince ?? now
        return nil
    }

    public mutating func didSucceed() { (failingSince, isGone) = (nil, false) }

    /// `isGone`: the group that had the records says that it no longer does.
    public mutating func didFail(_ source: SliceSource, isGone: Bool) {
        failed.append(source)
        if isGone { self.isGone = true }
    }

    public func isExhausted(at now: Instant) -> Bool {
        guard let failingSince else { return false }
        return now - failingSince >= (isGone ? Self.patienceIfGone : Self.patience)
    }
}
