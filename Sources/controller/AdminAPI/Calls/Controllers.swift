// Membership of the controllers.

import SecurityCore

extension API {
    public struct ListControllers: APIRequest {
        public typealias Response = ControllersView
        public static let endpoint = Endpoint(
            "controller.list", .viewer, .reads, "List the controllers as this one sees them",
            isServedByStandby: true)

        public init() {}
    }

    public struct AddController: APIRequest {
        public typealias Response = ControllersView
        public static let endpoint = Endpoint(
            "controller.add", .admin, .changes, "Add a running, empty controller")

        public var name: String
        /// The new controller's RPC address, as `HOST:PORT`.
        public var address: String

        public init(name: String, address: String) {
            self.name = name
            self.address = address
        }
    }

    public struct RemoveController: APIRequest {
        public typealias Response = ControllersView
        public static let endpoint = Endpoint(
            "controller.remove", .admin, .changes, "Remove a controller")

        public var name: String

        public init(name: String) {
            self.name = name
        }
    }
}

/// The state of the responding controller, and its view of all members.
public struct ControllersView: Codable, Sendable {
    public var name: String
    public var rpc: String
    /// The controller's role in the metadata group, or `empty` if it has not joined one.
    public var role: String
    /// The election term of the metadata group.
    public var term: UInt64
    /// The metadata backend: `embedded` or `etcd`.
    public var form: String
    public var acting: Bool
    /// Why the controller cannot become active, or nil if nothing prevents it.
    public var obstacle: String?
    /// True if the controller has halted because its metadata was rolled back or lost; otherwise absent.
    public var metadataWentBack: Bool?
    public var leader: Nullable<String>
    public var applied: UInt64
    public var commit: UInt64
    public var controllers: [ControllerView]

    public init(
        name: String, rpc: String, role: String, term: UInt64, form: String, isActive: Bool,
        obstacle: String? = nil, leader: Nullable<String>, applied: UInt64, commit: UInt64,
        controllers: [ControllerView]
    ) {
        self.name = name
        self.rpc = rpc
        self.role = role
        self.term = term
        self.form = form
        self.acting = isActive
        self.obstacle = obstacle
        self.leader = leader
        self.applied = applied
        self.commit = commit
        self.controllers = controllers
    }
}

extension ControllersView {
    /// The controller term of the responding controller; nil unless it is active.
    public var activeTerm: UInt64? { controllers.first(where: \.acting)?.term }
}
