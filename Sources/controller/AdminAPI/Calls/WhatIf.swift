// The call that gives `kvctl cluster whatif` the cluster state to simulate.

import SecurityCore

extension API {
    public struct CopyCluster: APIRequest {
        public typealias Response = ClusterCopyView
        public static let endpoint = Endpoint(
            "whatif", .viewer, .reads, "Export the controller's state for a simulation",
            isInternal: true)

        public init() {}
    }
}

public struct ClusterCopyView: Codable, Sendable {
    /// A `ClusterCopy`, compressed with Zstandard, in Base64.
    public var copy: String
    /// The uncompressed size of `copy`.
    public var bytes: Int
    public var controllers: [String]
    /// The name of the active controller. `live` lists the names of the reachable controllers.
    public var acting: String
    public var live: [String]
    /// The number of controllers needed to elect an active one.
    public var needed: Int
    /// The groups of quorum tables, as an encoded `[LeaderlessGroup]`. It is untyped so that this module need not link
    /// the simulator.
    public var leaderless: JSONValue?

    public init(
        copy: String, bytes: Int, controllers: [String], activeController: String, live: [String],
        needed: Int, leaderless: JSONValue? = nil
    ) {
        self.copy = copy
        self.bytes = bytes
        self.controllers = controllers
        self.acting = activeController
        self.live = live
        self.needed = needed
        self.leaderless = leaderless
    }
}
