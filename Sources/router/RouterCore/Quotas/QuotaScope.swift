import KVBase
import ShardCore

/// The user and the tables whose quotas a command, or all commands of a transaction, must pass.
struct QuotaScope: Sendable {
    private let user: String
    private let database: DatabaseID
    private var usesPlainKeys = false
    /// The user and the tables whose quotas apply; empty until a command is added.
    private(set) var subjects: [QuotaSubject] = []

    init(user: String, database: DatabaseID = .zero) {
        self.user = user
        self.database = database
    }

    /// Adds the quota subjects of a command that reads or writes `keys`: the user, and the tables that the keys may
    /// belong to. A command without keys, such as SCAN, counts against the database's system table.
    mutating func add(keys: [UnsafeRawBufferPointer], in map: borrowing ClusterMap) {
        if subjects.isEmpty {
            subjects.reserveCapacity(keys.count + 2)
            subjects.append(QuotaSubject(.user, user))
        }
        if keys.isEmpty || !database.hasTables { return addPlainKeys() }
        for key in keys {
            // Also without such a table: a write would recreate a dropped one.
            if Limits.isValidTableName(key) {
                subjects.append(QuotaSubject(.table, String(decoding: key, as: UTF8.self)))
            }
            if map.clientTable(named: key) == nil { addPlainKeys() }
        }
    }

    /// Adds the system table of the database that a COPY writes to, unless that is the selected database.
    mutating func add(destination: DatabaseID) {
        if destination != database { subjects.append(QuotaSubject(.table, destination.tableName)) }
    }

    private mutating func addPlainKeys() {
        if !usesPlainKeys { subjects.append(QuotaSubject(.table, database.tableName)) }
        usesPlainKeys = true
    }
}
