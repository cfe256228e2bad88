import KVBase

/// A process that was refused because another one runs with the same node ID.
struct NodeRival: Sendable {
    /// How long both processes must have been heard. A node that restarts is refused until its old connection falls
    /// silent.
    fileprivate static let overlapMin = Nanoseconds.seconds(2)
    /// A refused node retries every second or two.
    fileprivate static let memory = Nanoseconds.seconds(10)

    let incarnation: UInt64
    let address: String
    /// The times of its first and its latest refusal.
    let since: Instant
    let refusedAt: Instant
}

extension NodeStatus {
    /// The RPC address of a second process that runs on a copy of this node's data, or nil if there is none.
    public func cloneAddress(now: Instant) -> String? {
        guard let rival, rival.incarnation != incarnation,
            now - rival.refusedAt <= NodeRival.memory,
            min(rival.refusedAt, lastHeard) - rival.since >= NodeRival.overlapMin
        else { return nil }
        return rival.address
    }
}
