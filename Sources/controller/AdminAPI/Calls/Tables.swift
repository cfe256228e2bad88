// Calls about tables and their shards.

import SecurityCore

extension API {
    public struct ListTables: APIRequest {
        public typealias Response = TablesView
        public static let endpoint = Endpoint("tables", .viewer, .reads, "List tables")

        public var name: String?
        /// Selects the tables whose name contains this text, ignoring case.
        public var search: String?
        /// The sort key: `name`, or descending `bytes`, `requests` or `shards`. By default the oldest table is first.
        public var sort: String?
        /// The number of entries to skip. `limit` is the most to return, by default all.
        public var offset: Int?
        public var limit: Int?

        public init() {}
    }

    public struct ListShards: APIRequest {
        public typealias Response = ShardsView
        public static let endpoint = Endpoint(
            "shards", .viewer, .reads, "List the shards of one table or of all tables")

        public var table: String?
        /// The sort key: `key` (the default), or descending `bytes` or `requests`.
        public var sort: String?
        /// The number of entries to skip. `limit` is the most to return, by default all.
        public var offset: Int?
        public var limit: Int?

        public init(table: String? = nil) {
            self.table = table
        }
    }

    public struct DescribeTable: APIRequest {
        public typealias Response = TableView
        public static let endpoint = Endpoint(
            "table.describe", .viewer, .reads, "Show a table and its shards")

        public static let aliases = ["table": "name"]

        public var name: String

        public init(name: String) {
            self.name = name
        }
    }

    public struct CreateTable: APIRequest {
        public typealias Response = CreatedView
        public static let endpoint = Endpoint("table.create", .operator, .changes, "Create a table")

        public static let aliases = ["table": "name"]

        public var name: String
        /// `RANGE` (default), `HASH`, or `SLOT` for a sharded database.
        public var partitioning: String?
        public var virtualRanges: Int?
        /// `LSM` (default) or `BTREE`.
        public var engine: String?
        public var replicas: Int?
        /// Keys at which a RANGE table is pre-split.
        public var splits: [String]?
        public var ifMissing: Bool?
        /// The replicas that must acknowledge a write: `leader`, `majority` (default) or `all`.
        public var acks: String?
        /// The table's consistency model: `leader` (default) or `quorum`. The arguments `write`, `read`, `conflicts`,
        /// `sloppy` and `weak` apply only to quorum tables.
        public var consistency: String?
        public var write: Int?
        public var read: Int?
        /// How concurrent writes are resolved: `last` (default) wins, or `keep` all versions.
        public var conflicts: String?
        public var sloppy: Bool?
        public var weak: Bool?

        public init(
            name: String, partitioning: String? = nil, virtualRanges: Int? = nil,
            engine: String? = nil, replicas: Int? = nil, splits: [String]? = nil,
            ifMissing: Bool? = nil, acks: String? = nil, consistency: String? = nil,
            write: Int? = nil, read: Int? = nil, conflicts: String? = nil, sloppy: Bool? = nil,
            weak: Bool? = nil
        ) {
            self.name = name
            self.partitioning = partitioning
            self.virtualRanges = virtualRanges
            self.engine = engine
            self.replicas = replicas
            self.splits = splits
            self.ifMissing = ifMissing
            self.acks = acks
            self.consistency = consistency
            self.write = write
            self.read = read
            self.conflicts = conflicts
            self.sloppy = sloppy
            self.weak = weak
        }
    }

    public struct SwapTables: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "table.swap", .admin, .plans, "Exchange the names of two tables atomically")

        public var table: String
        public var with: String

        public init(table: String, with: String) {
            self.table = table
            self.with = with
        }
    }

    public struct AlterTables: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "table.alter", .admin, .plans,
            "Change the engine or the replica count of tables, by moving their shards")

        /// The tables, which must include all that are colocated with one of them.
        public var names: [String]
        /// `LSM` or `BTREE`. If it is omitted, the engine stays.
        public var engine: String?
        /// 1, 3 or 5. If it is omitted, the replica count stays.
        public var replicas: Int?

        public init(names: [String], engine: String? = nil, replicas: Int? = nil) {
            self.names = names
            self.engine = engine
            self.replicas = replicas
        }
    }

    public struct DropTable: APIRequest {
        public static let endpoint = Endpoint(
            "table.drop", .admin, .changes, "Drop a table and all its records")

        public static let aliases = ["table": "name"]

        public var name: String

        public init(name: String) {
            self.name = name
        }
    }
}

public struct TablesView: Codable, Sendable {
    public var tables: [TableView]
    /// The number of matching tables, before `offset` and `limit` are applied.
    public var total: Int?

    public init(tables: [TableView], total: Int? = nil) {
        self.tables = tables
        self.total = total
    }
}

public struct CreatedView: Codable, Sendable {
    public var table: TableView

    public init(table: TableView) {
        self.table = table
    }
}

public struct TableView: Codable, Sendable {
    public var name: String
    public var id: UInt32
    public var partitioning: String
    public var virtualRanges: UInt16?
    public var engine: String
    public var replicas: UInt8
    public var state: String
    public var shards: TableShards
    public var groups: [UInt32]
    public var bytes: UInt64
    public var records: UInt64
    /// The replicas that must acknowledge a write: `leader`, `majority` or `all`.
    public var acks: String
    /// The options of a quorum table. It is absent for other tables.
    public var quorum: QuorumView?
    /// The table's reads per second. Leaders report only their busiest shards, so the other shards are not counted.
    public var reads: UInt64
    public var writes: UInt64
    /// `shard` if a `MULTI` transaction without `WATCH` is atomic only within each shard; nil if it is atomic as a
    /// whole.
    public var transactions: String?
    /// The set of tables with which this one is kept in one group for transactions; nil if it is not colocated.
    public var colocation: ColocationView?
    /// How many shards are in groups with another engine or replica count, during or after an unfinished
    /// `table.alter`. It is absent if there are none, and only `table.describe` includes it.
    public var mismatchedShards: Int?

    public init(
        name: String, id: UInt32, partitioning: String, virtualRanges: UInt16? = nil,
        engine: String, replicas: UInt8, state: String, shards: TableShards, groups: [UInt32],
        bytes: UInt64, records: UInt64, acks: String, quorum: QuorumView? = nil, reads: UInt64,
        writes: UInt64
    ) {
        self.name = name
        self.id = id
        self.partitioning = partitioning
        self.virtualRanges = virtualRanges
        self.engine = engine
        self.replicas = replicas
        self.state = state
        self.shards = shards
        self.groups = groups
        self.bytes = bytes
        self.records = records
        self.acks = acks
        self.quorum = quorum
        self.reads = reads
        self.writes = writes
    }
}

/// The options of a quorum table.
public struct QuorumView: Codable, Sendable {
    /// The write quorum: the number of replicas that must acknowledge a write. `read` is the number that must answer a
    /// read.
    public var write: Int
    public var read: Int
    /// How concurrent writes are resolved: the `last` one wins, or `keep` all versions.
    public var conflicts: String
    public var sloppy: Bool
    /// Whether reads may miss acknowledged writes.
    public var weak: Bool

    public init(write: Int, read: Int, conflicts: String, sloppy: Bool, weak: Bool) {
        self.write = write
        self.read = read
        self.conflicts = conflicts
        self.sloppy = sloppy
        self.weak = weak
    }
}

/// A table's shards: only their count in a list of tables, and all of them in `table.describe`.
public enum TableShards: Codable, Sendable {
    case count(Int)
    case list([ShardView])

    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if let count = try? container.decode(Int.self) {
            self = .count(count)
        } else {
            self = .list(try container.decode([ShardView].self))
        }
    }

    public var count: Int {
        switch self {
        case .count(let count): count
        case .list(let list): list.count
        }
    }

    /// The list of shards, or an empty array if only their count was sent.
    public var elements: [ShardView] { if case .list(let list) = self { list } else { [] } }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .count(let count): try container.encode(count)
        case .list(let list): try container.encode(list)
        }
    }
}

public struct ShardsView: Codable, Sendable {
    public var shards: [ShardView]
    /// The number of matching shards, before `offset` and `limit` are applied.
    public var total: Int?

    public init(shards: [ShardView], total: Int? = nil) {
        self.shards = shards
        self.total = total
    }
}

public struct ShardView: Codable, Sendable {
    public var id: UInt32
    public var table: String
    public var start: String
    /// The exclusive end key, or null for the table's last shard.
    public var end: Nullable<String>
    public var group: UInt32
    public var state: String
    public var epoch: UInt32
    /// The size as last counted, or estimated after a split or merge. Null before the first count.
    public var bytes: Nullable<UInt64>
    public var records: Nullable<UInt64>
    /// The shard's reads per second; `writes` is its writes per second. Both are nil if its group's leader has not
    /// reported any load.
    public var reads: UInt32?
    public var writes: UInt32?

    public init(
        id: UInt32, table: String, start: String, end: Nullable<String>, group: UInt32,
        state: String, epoch: UInt32, bytes: Nullable<UInt64>, records: Nullable<UInt64>,
        reads: UInt32? = nil, writes: UInt32? = nil
    ) {
        self.id = id
        self.table = table
        self.start = start
        self.end = end
        self.group = group
        self.state = state
        self.epoch = epoch
        self.bytes = bytes
        self.records = records
        self.reads = reads
        self.writes = writes
    }
}
