import KVBase

/// The nodes that have just told this controller of their clean shutdown. A node tells every controller, and the one
/// that takes over next applies the notices, because the active one may have stopped together with the node.
public struct StopNotices: Sendable {
    /// How long a notice counts. It outlasts a failover. An older notice may belong to a node that has since returned
    /// without reaching this controller, and then crashed.
    private static let lifetime = Nanoseconds.seconds(30)

    /// By name, because a node that connected before it had an ID does not state one.
    private var notices: [(node: String, at: Instant)] = []

    public init() {}

    public mutating func record(_ node: String, now: Instant) {
        notices.removeAll { $0.node == node || now - $0.at > Self.lifetime }
        notices.append((node, now))
    }

    /// Forgets the notice of a node that has returned.
    public mutating func forget(_ node: String) { notices.removeAll { $0.node == node } }

    public func stoppedNodes(now: Instant) -> [String] {
        notices.filter { now - $0.at <= Self.lifetime }.map(\.node)
    }
}
