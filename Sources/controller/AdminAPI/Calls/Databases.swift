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

/// How much of a database's recent traffic a sharded database would have refused.
public struct ShardingView: Codable, Equatable, Sendable {
    public struct Command: Codable, Equatable, Sendable {
        /// A command, `multi` for transactions, or `script:undeclared-key` or `script:keyspace` for the calls of scripts.
        public var name: String
        public var refused: UInt64

        public init(name: String, refused: UInt64) {
            self.name = name
            self.refused = refused
        }
    }

    public var database: UInt8
    /// `yes` if no request would have been refused, `no` if any, `idle` without requests, or `unknown` if no router has
    /// reported.
    public var verdict: String
    /// The period observed, which is at most a day.
    public var seconds: UInt64
    /// The commands on keys, scripts and transactions in that period.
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
