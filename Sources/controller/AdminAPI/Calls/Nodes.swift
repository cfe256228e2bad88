// Calls that list and configure nodes.

import SecurityCore

extension API {
    public struct ListNodes: APIRequest {
        public typealias Response = NodesView
        public static let endpoint = Endpoint(
            "nodes", .viewer, .reads, "List nodes and their disks")

        public init() {}
    }

    public struct SetNodeWeight: APIRequest {
        public static let endpoint = Endpoint(
            "node.weight", .operator, .changes, "Set a node's share of load and replicas")

        public var node: String
        /// The node's new weight, from 0 to 100, which sets its share of load and replicas relative to other nodes.
        public var weight: Int

        public init(node: String, weight: Int) {
            self.node = node
            self.weight = weight
        }
    }

    public struct MakeSpare: APIRequest {
        public static let endpoint = Endpoint(
            "node.spare", .operator, .changes, "Move an empty node to the spare pool")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct EndSpare: APIRequest {
        public static let endpoint = Endpoint(
            "node.spare.end", .operator, .changes, "Take a node out of the spare pool")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct BeginMaintenance: APIRequest {
        public static let endpoint = Endpoint(
            "node.maintenance", .operator, .changes,
            "Move leaders off a node and suspend its repair")

        public var node: String
        public var seconds: Double

        public init(node: String, seconds: Double) {
            self.node = node
            self.seconds = seconds
        }
    }

    public struct EndMaintenance: APIRequest {
        public static let endpoint = Endpoint(
            "node.maintenance.end", .operator, .changes, "End a node's maintenance")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct EndProbation: APIRequest {
        public static let endpoint = Endpoint(
            "node.probation.end", .operator, .changes, "End a node's probation")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct RemoveNode: APIRequest {
        public static let endpoint = Endpoint(
            "node.remove", .operator, .changes, "Remove an empty, stopped node from the cluster")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }
}

public struct NodesView: Codable, Sendable {
    public var nodes: [NodeView]

    public init(nodes: [NodeView]) {
        self.nodes = nodes
    }
}

public struct NodeView: Codable, Sendable {
    public var name: String
    public var id: UInt32
    public var state: String
    public var zone: String
    public var rpc: String
    public var admin: String
    /// The number of replicas on the node. Like `leaders` and `heartbeatAgeMillis`, it may be absent if no controller
    /// answered and kvctl built the status by querying the nodes.
    public var replicas: Int?
    public var leaders: Int?
    public var heartbeatAgeMillis: UInt64?
    /// The node's share of load and replicas, relative to other nodes.
    public var weight: UInt8
    /// When the node's maintenance mode ends automatically, in Unix milliseconds; nil if it is not in maintenance.
    public var maintenanceUntil: UInt64?
    /// When the node's probation, during which it leads no groups, ends unless it fails again; in Unix milliseconds.
    public var probationUntil: UInt64?
    public var disks: [DiskView]

    public init(
        name: String, id: UInt32, state: String, zone: String, rpc: String, admin: String,
        replicas: Int? = nil, leaders: Int? = nil, heartbeatAgeMillis: UInt64? = nil, weight: UInt8,
        maintenanceUntil: UInt64? = nil, probationUntil: UInt64? = nil, disks: [DiskView]
    ) {
        self.name = name
        self.id = id
        self.state = state
        self.zone = zone
        self.rpc = rpc
        self.admin = admin
        self.replicas = replicas
        self.leaders = leaders
        self.heartbeatAgeMillis = heartbeatAgeMillis
        self.weight = weight
        self.maintenanceUntil = maintenanceUntil
        self.probationUntil = probationUntil
        self.disks = disks
    }
}

public struct DiskView: Codable, Sendable {
    public var path: String
    public var state: String
    /// An ID that the node's directories on the same file system share, or 0 if it is unknown.
    public var fileSystem: UInt64
    public var totalBytes: UInt64
    public var freeBytes: UInt64
    public var dataBytes: UInt64
    /// The latency of the latest log write, or the age of one still pending. `engineDelayMillis` is the same for reads.
    public var logDelayMillis: UInt64
    public var engineDelayMillis: UInt64

    public init(
        path: String, state: String, fileSystem: UInt64, totalBytes: UInt64, freeBytes: UInt64,
        dataBytes: UInt64, logDelayMillis: UInt64, engineDelayMillis: UInt64
    ) {
        self.path = path
        self.state = state
        self.fileSystem = fileSystem
        self.totalBytes = totalBytes
        self.freeBytes = freeBytes
        self.dataBytes = dataBytes
        self.logDelayMillis = logDelayMillis
        self.engineDelayMillis = engineDelayMillis
    }
}
