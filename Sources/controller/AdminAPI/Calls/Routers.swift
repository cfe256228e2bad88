// Router membership.

import SecurityCore

extension API {
    public struct RemoveRouter: APIRequest {
        public static let endpoint = Endpoint(
            "router.remove", .operator, .changes,
            "Remove a router that is down or stopped from the cluster")

        public var name: String

        public init(name: String) {
            self.name = name
        }
    }
}

public struct RouterMemberView: Codable, Sendable {
    public var name: String
    public var resp: String
    public var admin: String
    /// `up`, `down`, or `stopped` after a clean shutdown.
    public var state: String
    public var version: String
    /// When the router entered this state, in Unix milliseconds.
    public var since: UInt64

    public init(
        name: String, resp: String, admin: String, state: String, version: String, since: UInt64
    ) {
        self.name = name
        self.resp = resp
        self.admin = admin
        self.state = state
        self.version = version
        self.since = since
    }
}
