// Calls about Redis databases, beyond those about their tables.

import SecurityCore

extension API {
    public struct CheckSharding: APIRequest {
        public typealias Response = ShardingListView
        public static let endpoint = Endpoint(
            "database.sharding", .viewer, .reads,
            "Show whether the traffic of each unsharded database would survive sharding")

        public init() {}
    }
}

public struct ShardingListView: Codable, Sendable {
    public var databases: [ShardingView]

    public init(databases: [ShardingView]) {
        self.databases = databases
    }
}

/// Reports whether an unsharded Redis database could be sharded: how many of its recent requests would have been
/// refused if it were.
public struct ShardingView: Codable, Equatable, Sendable {
    public struct Command: Codable, Equatable, Sendable {
        /// The name of a Redis command, or `multi` for transactions. For scripts, it is `script:undeclared-key` (used a
        /// key outside the slot of its declared keys) or `script:keyspace` (called a command that covers the whole
        /// database).
        public var name: String
        public var refused: UInt64

        public init(name: String, refused: UInt64) {
            self.name = name
            self.refused = refused
        }
    }

    public var database: UInt8
    /// Whether the database's traffic would work with sharding: `yes` if no request would have been refused, `no` if
    /// some would, `idle` if there were no requests, or `unknown` if no router has reported.
    public var verdict: String
    /// The period observed, which is at most a day.
    public var seconds: UInt64
    /// The number of key commands, scripts and transactions in the observed period.
    public var requests: UInt64
    public var refused: UInt64
    /// The ten commands that would have been refused most often.
    public var commands: [Command]

    public init(
        database: UInt8, verdict: String, seconds: UInt64, requests: UInt64, refused: UInt64,
        commands: [Command]
    ) {
        self.database = database
        self.verdict = verdict
        self.seconds = seconds
        self.requests = requests
        self.refused = refused
        self.commands = commands
    }
}
