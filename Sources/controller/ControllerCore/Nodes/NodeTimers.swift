import KVBase

/// A stored timer for each node. The caller stores the change that each mutation returns.
struct NodeTimers: Sendable {
    private let key: @Sendable (NodeID) -> Bytes
    private var timers: [NodeID: StoredTimer] = [:]

    init(
        _ stored: [(node: NodeID, at: UInt64)], now: Instant,
        key: @escaping @Sendable (NodeID) -> Bytes
    ) {
        self.key = key
        for (node, at) in stored {
            timers[node] = StoredTimer(key(node), storedAt: at, now: now)
        }
    }

    var nodes: [NodeID] { timers.keys.sorted() }

    func age(of node: NodeID, at time: StoredTimer.Reading) -> Nanoseconds? {
        timers[node]?.age(at: time)
    }

    /// Starts the node's timer and returns the metadata change to store, if any. Does nothing if the timer is already
    /// running.
    mutating func start(_ node: NodeID, at time: StoredTimer.Reading) -> MetadataChange? {
        guard timers[node] == nil else { return nil }
        timers[node] = StoredTimer(key(node), startingAt: time)
        return timers[node]?.creation
    }

    mutating func remove(_ node: NodeID) -> MetadataChange? {
        timers.removeValue(forKey: node)?.deletion
    }
}
