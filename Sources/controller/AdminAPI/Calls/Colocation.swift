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
        /// `block` or `shard`.
        public var transactions: String

        public init(name: String, transactions: String) {
            self.name = name
            self.transactions = transactions
        }
    }
}

/// Why the rules do not spread a table.
public struct ColocationView: Codable, Sendable {
    /// Equal for tables that stay together.
    public var set: UInt32
    /// The names of these tables, up to 100. Only when one table is described.
    public var tables: [String]?
    /// Whether an operator declared the set.
    public var declared: Bool
    /// The client whose transaction caused the colocation, or failed last.
    public var client: String?
    /// Its shards are yet to be moved together.
    public var separated: Bool

    public init(set: UInt32, declared: Bool, client: String?, separated: Bool) {
        self.set = set
        self.declared = declared
        self.client = client
        self.separated = separated
    }
}
