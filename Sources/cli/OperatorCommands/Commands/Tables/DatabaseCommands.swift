// `database`: Redis's numbered databases. Each is a system table, so these commands use the calls for tables.

import AdminAPI
import KVBase
import OperatorClient
import Quantities
import ShardCore

/// Lists, creates and drops Redis databases.
enum DatabaseCommands {
    static let commands: [Command] = [
        Command(
            path: ["database", "list"], summary: "list the Redis databases in use",
            details: """
                Commands for tables, shards, quotas and backups take the name in the TABLE column.
                SHARDABLE tells whether a sharded database would have accepted all requests that
                routers have seen in the last day.
                """,
            examples: ["database list --dir /tmp/rk"], run: listDatabases),
        Command(
            path: ["database", "create"], summary: "declare a Redis database before its first use",
            details: """
                Without this command, the first write creates a database with one shard, in which
                any keys can change atomically. A sharded database is spread over the groups by
                Redis Cluster's hash slots: the keys of a command or transaction must share a hash
                tag, as cart:{7} and total:{7} do. NUMBER is from 1 to 15.
                """,
            positionals: [Positional(name: "NUMBER")],
            flags: [
                .toggle("sharded", "spread the keys over the groups by hash slot"),
                .option("shards", "N", "shards of a sharded database, 2 to 4096 (default 64)"),
                .option("replicas", "N", "1, 3 or 5 (default: as for tables)"),
            ],
            examples: ["database create 3 --sharded --dir /tmp/rk"], run: createDatabase),
        Command(
            path: ["database", "drop"], summary: "drop a Redis database with its keys and options",
            details:
                "NUMBER is from 1 to 15. Asks for confirmation. Without a terminal, --yes is required.",
            positionals: [Positional(name: "NUMBER")],
            flags: [.toggle("yes", "skip the confirmation prompt")],
            examples: ["database drop 3 --dir /tmp/rk"], run: dropDatabase),
    ]

    private static func listDatabases(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        var databases = try DatabaseView.all(in: cluster)
        // The list is useful without them.
        let verdicts = (try? cluster.call(API.CheckSharding()))?.databases ?? []
        for index in databases.indices {
            databases[index].sharding = verdicts.first { $0.database == databases[index].number }
        }
        return invocation.output.print(["databases": JSONValue(encoding: databases)]) {
            DatabaseView.lines(databases, $0) + ShardingNotes.lines(verdicts)
        }
    }

    private static func createDatabase(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let database = try invocation.database(invocation.positionals[0], from: 1)
        let request = API.CreateTable(
            name: database.tableName, partitioning: invocation.has("sharded") ? "SLOT" : "RANGE",
            virtualRanges: try invocation.int("shards", in: 2...Limits.initialShardsMax),
            replicas: try invocation.int("replicas", in: 1...5))
        guard request.virtualRanges == nil || invocation.has("sharded") else {
            throw invocation.usage("--shards requires --sharded")
        }
        let cluster = try Cluster(invocation)
        guard try !DatabaseView.all(in: cluster).contains(where: { $0.number == database.number })
        else {
            throw Failure(
                .refused,
                "database \(database) already exists; use another number, or delete it with: "
                    + "kvctl database drop \(database)")
        }
        let created = DatabaseView(database, try cluster.call(request).table)
        return invocation.output.print(["database": JSONValue(encoding: created)]) {
            DatabaseView.lines([created], $0)
        }
    }

    private static func dropDatabase(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let database = try invocation.database(invocation.positionals[0], from: 1)
        return try TableDrop.run(
            table: database.tableName, describedAs: "database \(database)", invocation)
    }
}

private struct DatabaseView: Encodable {
    let number: UInt8
    let sharded: Bool
    let table: TableView
    var sharding: ShardingView?

    init(_ database: DatabaseID, _ table: TableView) {
        (number, sharded, self.table) = (database.number, table.partitioning == "SLOT", table)
    }

    static func all(in cluster: Cluster) throws(Failure) -> [DatabaseView] {
        try cluster.call(API.ListTables()).tables.filter { $0.state != "dropping" }
            .compactMap { table in DatabaseID(tableName: table.name).map { DatabaseView($0, table) }
            }
            .sorted { $0.number < $1.number }
    }

    static func lines(_ databases: [DatabaseView], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            .number("DATABASE"), "TABLE", "SHARDED", .number("SHARDS"), "GROUPS", .number("KEYS"),
            .number("SIZE"), .number("OPS/S"), "STATE", "SHARDABLE",
        ]
        return palette.table(databases, columns) { database in
            let table = database.table
            return [
                "\(database.number)", table.name, database.sharded ? "yes" : "no",
                "\(table.shards.count)", table.groups.map(\.description).joined(separator: ","),
                Quantity.count(table.records), Quantity.bytes(table.bytes),
                LoadReport.operations(table.reads, table.writes), table.state,
                database.sharded ? "-" : database.sharding?.verdict ?? "unknown",
            ]
        }
    }
}
