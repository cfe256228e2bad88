// Calls that aggregate statistics from routers and nodes. kvctl builds the same responses itself.

import SecurityCore

extension API {
    public struct Who: APIRequest {
        public typealias Response = WhoView
        public static let endpoint = Endpoint(
            "who", .viewer, .reads,
            "Show the busiest tables, clients and commands, and large keys")
        public var limit: Int?

        public init() {}
    }

    public struct ListSlowRequests: APIRequest, TimeRangeRequest {
        public typealias Response = SlowRequestsView
        public static let endpoint = Endpoint("slow", .viewer, .reads, "List slow requests")
        public var table: String?
        /// Selects the requests of this client. A client is identified by its name, or else its user, or else its
        /// address.
        public var name: String?
        /// The start of the period, in Unix milliseconds.
        public var since: UInt64?
        public var until: UInt64?
        public var limit: Int?

        public init(name: String? = nil) {
            self.name = name
        }
    }
}

public struct WhoView: Codable, Sendable {
    public struct Table: Codable, Sendable {
        public var name: String
        /// The table's share of all request processing time, on routers and on nodes.
        public var routersPercent: Double
        public var nodesPercent: Double
        /// Requests per second. `records`, `receivedBytes` and `sentBytes` are also per second.
        public var operations: Double
        public var records: Double
        public var receivedBytes: Double
        public var sentBytes: Double

        public init(
            name: String, routersPercent: Double, nodesPercent: Double, operations: Double,
            records: Double, receivedBytes: Double, sentBytes: Double
        ) {
            self.name = name
            self.routersPercent = routersPercent
            self.nodesPercent = nodesPercent
            self.operations = operations
            self.records = records
            self.receivedBytes = receivedBytes
            self.sentBytes = sentBytes
        }
    }

    public struct Client: Codable, Sendable {
        public var name: String
        public var user: String
        public var address: String
        /// The tables that the client uses most.
        public var tables: [String]
        /// The client's share of all request processing time, on routers and on nodes.
        public var routersPercent: Double
        public var nodesPercent: Double
        /// Requests per second. `records`, `receivedBytes` and `sentBytes` are also per second.
        public var operations: Double
        public var records: Double
        public var receivedBytes: Double
        public var sentBytes: Double

        public init(
            name: String, user: String, address: String, tables: [String], routersPercent: Double,
            nodesPercent: Double, operations: Double, records: Double, receivedBytes: Double,
            sentBytes: Double
        ) {
            self.name = name
            self.user = user
            self.address = address
            self.tables = tables
            self.routersPercent = routersPercent
            self.nodesPercent = nodesPercent
            self.operations = operations
            self.records = records
            self.receivedBytes = receivedBytes
            self.sentBytes = sentBytes
        }
    }

    /// A command or script that nodes evaluate.
    public struct Command: Codable, Sendable {
        /// The command's name. For a script it is `script` followed by the script's SHA-1 digest, and all scans are
        /// grouped as `(scan)`.
        public var name: String
        /// The command's share of all request processing time on nodes, in percent.
        public var nodesPercent: Double = 0
        /// Calls, errors and aborts per second. An aborted call exceeded a limit and was rolled
        /// back.
        public var calls: Double = 0
        public var errors: Double = 0
        public var aborts: Double = 0
        /// The command's p99 execution time in milliseconds, excluding waiting and replication. It is the highest p99
        /// of any node.
        public var p99Ms: Double = 0

        public init(name: String) { self.name = name }
    }

    /// The size and growth of a large Redis key or table.
    public struct Key: Codable, Sendable {
        public var database: Int
        /// The key's first 128 bytes, with `\xNN` for those that are not printable ASCII.
        public var key: String
        /// The key's type as TYPE reports it, or `table`.
        public var type: String
        /// The uncompressed size on one replica.
        public var bytes: Int
        /// The growth in bytes per second, which may be negative. Null until the size has been measured twice.
        public var growthBytes: Nullable<Int>

        public init(database: Int, key: String, type: String, bytes: Int, growthBytes: Int?) {
            self.database = database
            self.key = key
            self.type = type
            self.bytes = bytes
            self.growthBytes = Nullable(growthBytes)
        }
    }

    /// The length of the period that the figures cover.
    public var seconds: Double
    /// The requests per second, over all tables.
    public var operations: Double
    /// The latency and errors of responses, or null if no router reports them.
    public var answers: Nullable<ResponseStatisticsView>
    public var tables: [Table]
    public var clients: [Client]
    public var commands: [Command]
    public var largestKeys: [Key]
    public var growingKeys: [Key]
    public var without: [SkippedDaemonView]?

    public init(
        seconds: Double, operations: Double, responses: Nullable<ResponseStatisticsView>,
        tables: [Table], clients: [Client], commands: [Command], largestKeys: [Key],
        growingKeys: [Key]
    ) {
        self.seconds = seconds
        self.operations = operations
        self.answers = responses
        self.tables = tables
        self.clients = clients
        self.commands = commands
        self.largestKeys = largestKeys
        self.growingKeys = growingKeys
    }
}

public struct ResponseStatisticsView: Codable, Sendable {
    /// A period of five minutes that had slow or failed requests.
    public struct Interval: Codable, Sendable {
        /// The start of the interval, in Unix milliseconds.
        public var at: Int
        public var slow: Double = 0
        public var errors: Double = 0

        public init(at: Int) {
            self.at = at
        }
    }

    public var commands: Double
    public var errors: Double
    /// The estimated p99 latency in milliseconds.
    public var slowestPercentMs: Nullable<Double>
    /// The length of the period that `troubles`, the list of intervals with slow or failed requests, covers.
    public var troubleSeconds: Double
    public var troubles: [Interval]
    /// The names of the routers that are too old to report these statistics.
    public var without: [String]

    public init(
        commands: Double, errors: Double, slowestPercentMs: Nullable<Double>,
        troubleSeconds: Double, troubles: [Interval], without: [String]
    ) {
        self.commands = commands
        self.errors = errors
        self.slowestPercentMs = slowestPercentMs
        self.troubleSeconds = troubleSeconds
        self.troubles = troubles
        self.without = without
    }
}

/// A daemon whose statistics could not be read.
public struct SkippedDaemonView: Codable, Sendable {
    public var name: String
    public var reason: String

    public init(name: String, reason: String) {
        self.name = name
        self.reason = reason
    }
}

public struct SlowRequestsView: Codable, Sendable {
    /// The slow requests, oldest first.
    public var requests: [SlowRequestView]
    public var without: [SkippedDaemonView]?

    public init(requests: [SlowRequestView], without: [SkippedDaemonView]? = nil) {
        self.requests = requests
        self.without = without
    }
}

/// An entry of a router's `/debug/slow` page, plus the router's name.
public struct SlowRequestView: Codable, Sendable {
    public struct Attempt: Codable, Sendable {
        /// The node that was tried, or null for a wait while no node was available.
        public var node: Nullable<String>
        public var tookMillis: Int
        public var reason: Nullable<String>

        private enum CodingKeys: String, CodingKey {
            case node, reason
            case tookMillis = "took_ms"
        }
    }

    /// When the request ended, in Unix milliseconds.
    public var at: Int
    public var tookMillis: Int
    public var command: String
    public var result: String
    /// The table's name, or empty for plain Redis keys.
    public var table: String
    public var key: String
    public var bytes: Int
    public var client: String
    public var user: String
    public var address: String
    public var router: String
    public var queueMillis: Nullable<Int>
    public var upstreamMillis: Nullable<Int>
    /// The CPU time that the request took on nodes; `waitedMillis` is the rest of its duration. Absent for
    /// quorum tables.
    public var executedMillis: Int?
    public var waitedMillis: Int?
    /// The SHA-1 digest of a script. Absent for other commands.
    public var script: String?
    public var node: Nullable<String>
    public var tried: [Attempt]

    private enum CodingKeys: String, CodingKey {
        case at, command, result, table, key, bytes, client, user, address, router, node, tried
        case script
        case tookMillis = "took_ms"
        case queueMillis = "queue_ms"
        case upstreamMillis = "upstream_ms"
        case executedMillis = "executed_ms"
        case waitedMillis = "waited_ms"
    }
}
