// Calls that decide which tables stay in one group for their transactions.

import SecurityCore

extension API {
    public struct ColocateTables: APIRequest {
        public static let endpoint = Endpoint(
            "table.colocate", .operator, .changes, "Move tables into one group, and keep them there"
        )

        public var names: [String]

        public init(names: [String]) { self.names = names }
    }

    public struct ReleaseTables: APIRequest {
        public static let endpoint = Endpoint(
            "table.release", .operator, .changes,
            "Let the rules split and move colocated tables again")

        public var names: [String]

        public init(names: [String]) { self.names = names }
    }

    public struct SetTable: APIRequest {
        public static let endpoint = Endpoint(
            "table.set", .operator, .changes, "Change an option of a table")

        public static let aliases = ["table": "name"]

        public var name: String
        /// The scope in which a `MULTI` transaction without `WATCH` is atomic: the whole `block`, or each `shard`
        /// separately.
        public var transactions: String

        public init(name: String, transactions: String) {
            self.name = name
            self.transactions = transactions
        }
    }
}

/// Describes a table's membership in a set of tables that are kept in one group.
public struct ColocationView: Codable, Sendable {
    /// The ID of the set, which all of its tables share.
    public var set: UInt32
    /// The names of up to 100 tables of the set. Only `table.describe` includes them.
    public var tables: [String]?
    /// Whether an operator colocated the tables explicitly, rather than a client's transaction causing it.
    public var declared: Bool
    /// The client whose transaction caused the colocation, or whose transaction on these tables failed last.
    public var client: String?
    /// Whether the shards of the set are still in different groups.
    public var separated: Bool

    public init(set: UInt32, declared: Bool, client: String?, separated: Bool) {
        self.set = set
        self.declared = declared
        self.client = client
        self.separated = separated
    }
}
