// The call that lists the network links between nodes.

import SecurityCore

extension API {
    public struct ListLinks: APIRequest {
        public typealias Response = LinksView
        public static let endpoint = Endpoint(
            "node.links", .viewer, .reads,
            "List the round-trip time, packet loss and interruptions between nodes")

        /// Selects all links from and to this node. By default the response covers at most 16
        /// nodes, preferring those with bad links.
        public var node: String?

        public init(node: String? = nil) {
            self.node = node
        }
    }
}

public struct LinksView: Codable, Sendable {
    /// The names of the nodes whose links this response covers, in order of node ID.
    public var nodes: [String]
    public var omittedNodes: Int
    /// The nodes to which bad links are attributed.
    public var faultyNodes: [String]
    /// The links that have a recent measurement.
    public var links: [LinkView]

    public init(nodes: [String], omittedNodes: Int, faultyNodes: [String], links: [LinkView]) {
        self.nodes = nodes
        self.omittedNodes = omittedNodes
        self.faultyNodes = faultyNodes
        self.links = links
    }
}

/// The network link from node `from` to node `to`, as the sending node measures it.
public struct LinkView: Codable, Sendable {
    public var from: String
    public var to: String
    /// `up`, `lossy`, `flapping` or `down`.
    public var state: String
    /// The round-trip time, which is absent while the link is down.
    public var roundTripMicros: UInt64?
    /// The share of TCP segments that were retransmitted in about the last 30 seconds, in thousandths.
    public var lossPermille: UInt64
    /// The number of interruptions in the last five minutes.
    public var interruptions: Int

    public init(
        from: String, to: String, state: String, roundTripMicros: UInt64?, lossPermille: UInt64,
        interruptions: Int
    ) {
        self.from = from
        self.to = to
        self.state = state
        self.roundTripMicros = roundTripMicros
        self.lossPermille = lossPermille
        self.interruptions = interruptions
    }
}
