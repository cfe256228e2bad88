// A summary of the cluster whose size does not depend on the number of groups, tables or shards.

import SecurityCore

extension API {
    public struct Overview: APIRequest {
        public typealias Response = OverviewView
        public static let endpoint = Endpoint(
            "overview", .viewer, .reads,
            "Summarize members, shards, capacity, backups and client traffic")

        public init() {}
    }
}

/// The summary of the cluster that the console shows. An absent value is unknown.
public struct OverviewView: Codable, Sendable {
    public struct Liveness: Codable, Sendable {
        public var live: Int
        public var total: Int

        public init(live: Int, total: Int) {
            self.live = live
            self.total = total
        }
    }

    public struct Shards: Codable, Sendable {
        public var total: Int
        public var unavailable: Int
        public var underReplicated: Int

        public init(total: Int, unavailable: Int, underReplicated: Int) {
            self.total = total
            self.unavailable = unavailable
            self.underReplicated = underReplicated
        }
    }

    public struct Capacity: Codable, Sendable {
        /// The used and total space, summed over the nodes that have reported their disks.
        public var usedBytes: UInt64
        public var totalBytes: UInt64
        /// The estimated days until the disks are full. Absent unless usage has been growing.
        public var daysUntilFull: UInt64?

        public init(usedBytes: UInt64, totalBytes: UInt64) {
            self.usedBytes = usedBytes
            self.totalBytes = totalBytes
        }
    }

    public struct Backup: Codable, Sendable {
        public var metadataConfigured: Bool
        public var dataConfigured: Bool
        /// The age of the oldest change that is not in the metadata backup yet; absent until that backup has stored
        /// something. `dataAgeMillis` is the same for the data backup, and is absent while the data backup has a gap.
        public var metadataAgeMillis: UInt64?
        public var dataAgeMillis: UInt64?

        public init(metadataConfigured: Bool, dataConfigured: Bool) {
            self.metadataConfigured = metadataConfigured
            self.dataConfigured = dataConfigured
        }
    }

    public struct Clients: Codable, Sendable {
        /// The requests per second.
        public var requests: Double
        public var errors: Double
        /// The latency percentiles in microseconds. They are absent without requests.
        public var p50: UInt64?
        public var p99: UInt64?
        public var p999: UInt64?

        public init(requests: Double, errors: Double) {
            self.requests = requests
            self.errors = errors
        }
    }

    public struct Member: Codable, Sendable {
        public var name: String
        /// `node`, `router` or `controller`.
        public var kind: String
        /// The state as in `status`. Controllers are `active`, `standby` or `down`.
        public var state: String
        public var zone: String?
        public var version: String?
        public var uptimeMillis: UInt64?
        /// The requests per second.
        public var requests: Double?
        /// The CPU use, in thousandths of a core.
        public var cpu: UInt64?
        /// The memory use, in bytes.
        public var memory: UInt64?
        public var diskUsed: UInt64?
        public var diskTotal: UInt64?
        public var replicas: Int?
        public var leaders: Int?
        public var spare: Bool?
        /// The state of the member's worst disk: `slow`, `full` or `failed`. Absent if no disk is in one of these
        /// states.
        public var diskState: String?
        /// The code of the first warning or critical finding about this member.
        public var finding: String?

        public init(name: String, kind: String, state: String) {
            self.name = name
            self.kind = kind
            self.state = state
        }
    }

    /// The setting `cluster.name`, or the start of the cluster id.
    public var name: String
    public var cluster: String
    /// The controller's clock, in Unix milliseconds.
    public var now: UInt64
    public var nodes: Liveness
    public var routers: Liveness
    public var shards: Shards
    public var capacity: Capacity
    public var backup: Backup
    /// Client traffic as measured at the routers over the last 10 s.
    public var clients: Clients?
    public var members: [Member]

    public init(
        name: String, cluster: String, now: UInt64, nodes: Liveness, routers: Liveness,
        shards: Shards, capacity: Capacity, backup: Backup, members: [Member]
    ) {
        self.name = name
        self.cluster = cluster
        self.now = now
        self.nodes = nodes
        self.routers = routers
        self.shards = shards
        self.capacity = capacity
        self.backup = backup
        self.members = members
    }
}
