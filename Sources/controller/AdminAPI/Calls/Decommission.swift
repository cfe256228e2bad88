// The decommissioning of nodes, and the check that precedes it.

import SecurityCore

extension API {
    public struct Decommission: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "node.decommission", .operator, .changes,
            "Move all replicas off nodes that are to leave the cluster")
        /// The names of the nodes to decommission. If a running decommission already includes all of them, the call
        /// returns that operation instead of starting another.
        public var nodes: [String]

        public init(nodes: [String]) {
            self.nodes = nodes
        }
    }

    public struct CheckDecommission: APIRequest {
        public typealias Response = DecommissionView
        public static let endpoint = Endpoint(
            "node.decommission.check", .viewer, .reads,
            "Check that the remaining nodes can hold the replicas of the given nodes")
        public var nodes: [String]

        public init(nodes: [String]) {
            self.nodes = nodes
        }
    }
}

public struct DecommissionView: Codable, Sendable {
    public struct Move: Codable, Sendable {
        public var group: UInt32
        public var from: String
        public var to: String
        public var bytes: UInt64

        public init(group: UInt32, from: String, to: String, bytes: UInt64) {
            self.group = group
            self.from = from
            self.to = to
            self.bytes = bytes
        }
    }

    /// The names of the nodes to decommission, in the order in which to drain them, without duplicates.
    public var nodes: [String]
    public var moves: [Move]
    /// A warning if one zone or host would afterwards hold a majority of some group's replicas.
    public var warning: String?
    /// Always true. Without it, kvctl 0.5 would drive the decommission itself instead of calling `node.decommission`.
    public var durable: Bool?

    public init(nodes: [String], moves: [Move], warning: String? = nil, durable: Bool? = nil) {
        self.nodes = nodes
        self.moves = moves
        self.warning = warning
        self.durable = durable
    }
}
