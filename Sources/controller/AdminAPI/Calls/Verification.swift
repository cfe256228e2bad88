// The verification of live tables, and the defects that it, a restore or a drill has found.

import SecurityCore

extension API {
    public struct VerifyTables: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "verify", .operator, .changes,
            "Compare the replicas of live tables, and check their collections")

        /// The table to verify. By default all tables are verified, except quorum tables.
        public var table: String?

        public init(table: String? = nil) {
            self.table = table
        }
    }
}

/// What a verification of tables has covered so far.
public struct TableVerificationView: Codable, Sendable {
    /// The table's name, or nil if all tables are verified.
    public var table: String?
    public var shards: UInt64
    public var records: UInt64
    public var collections: UInt64
    /// The number of shards that were only partly verified, because some replica was unavailable for comparison.
    public var partialShards: UInt64

    public init(
        table: String?, shards: UInt64, records: UInt64, collections: UInt64, partialShards: UInt64
    ) {
        self.table = table
        self.shards = shards
        self.records = records
        self.collections = collections
        self.partialShards = partialShards
    }
}

/// The damaged keys and divergent shards that a verification, restore or restore drill has found. The counts are exact.
/// The lists are limited in length, and are empty in the response to `ops.list`.
public struct DataFindingsView: Codable, Sendable {
    public var damagedKeyCount: UInt64
    public var damagedKeys: [DamagedKeyView]
    public var divergentShardCount: UInt64
    public var divergentShards: [DivergentShardView]

    public init(
        damagedKeyCount: UInt64, damagedKeys: [DamagedKeyView], divergentShardCount: UInt64,
        divergentShards: [DivergentShardView]
    ) {
        self.damagedKeyCount = damagedKeyCount
        self.damagedKeys = damagedKeys
        self.divergentShardCount = divergentShardCount
        self.divergentShards = divergentShards
    }
}

public struct DamagedKeyView: Codable, Sendable {
    public var table: String
    /// The Redis database that the table holds.
    public var database: Int?
    /// The key, with `\xNN` escapes. Above 256 bytes it is truncated, and ends with `...`.
    public var key: String
    public var problem: String

    public init(table: String, database: Int?, key: String, problem: String) {
        self.table = table
        self.database = database
        self.key = key
        self.problem = problem
    }
}

public struct DivergentShardView: Codable, Sendable {
    public var table: String
    public var shard: UInt32
    public var group: UInt32
    /// The nodes whose replicas differ from the majority or, without a majority, all compared
    /// nodes.
    public var nodes: [String]
    public var hasMajority: Bool
    public var advice: String

    public init(
        table: String, shard: UInt32, group: UInt32, nodes: [String], hasMajority: Bool,
        advice: String
    ) {
        self.table = table
        self.shard = shard
        self.group = group
        self.nodes = nodes
        self.hasMajority = hasMajority
        self.advice = advice
    }
}
