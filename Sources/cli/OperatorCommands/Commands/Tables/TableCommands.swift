import KVBase
import OperatorClient

/// Creates, shows, swaps and drops tables.
enum TableCommands {
    static let commands: [Command] = [
        Command(
            path: ["table", "create"], summary: "create a table",
            details: """
                A RANGE table keeps adjacent keys together; --split pre-splits it. A HASH table
                spreads its keys evenly over the groups. In a split key, write backslashes and
                bytes outside printable ASCII as \\xNN.

                --consistency quorum creates a quorum table (leaderless replication). A write
                succeeds once --write replicas have it on disk, and a read queries --read replicas;
                both default to a majority. Options that allow stale reads require --weak.
                """,
            positionals: [Positional(name: "NAME")],
            flags: [
                .option(
                    "partition", "KIND", choices: ["range", "hash", "RANGE", "HASH"],
                    "range (default) or hash"),
                .option(
                    "engine", "ENGINE", choices: ["lsm", "btree", "LSM", "BTREE"],
                    "lsm (default; write heavy) or btree (read heavy)"),
                .option(
                    "replicas", "N", "replication factor; default: the cluster's"),
                .option("vranges", "N", "number of virtual ranges (hash buckets) of a hash table"),
                .option(
                    "acks", "WHO", choices: ["leader", "majority", "all"],
                    "replicas that must persist a write before it succeeds; default: majority"),
                .option(
                    "consistency", "KIND", choices: ["leader", "quorum"],
                    "leader (default): a leader orders all writes; quorum: leaderless replication"),
                .option("write", "N", "quorum: replicas that must acknowledge a write"),
                .option("read", "N", "quorum: replicas that a read queries"),
                .option(
                    "conflicts", "WHAT", choices: ["last", "keep"],
                    "quorum: last write wins (last, default), or keep concurrent versions (keep)"
                ),
                .toggle("sloppy", "quorum: use hinted handoff for unreachable replicas"),
                .toggle(
                    "weak", "quorum: allow settings with which reads may miss acknowledged writes"),
                .option(
                    "split", "KEY", "pre-split a range table at this key; may be repeated"),
                .toggle("if-not-exists", "succeed if the table already exists"),
            ],
            examples: [
                "table create stocks --dir /tmp/rk",
                "table create users --partition hash --vranges 64 --engine btree --dir /tmp/rk",
                "table create logs --split 2026-04 --split 2026-07 --dir /tmp/rk",
                "table create carts --consistency quorum --conflicts keep --dir /tmp/rk",
            ],
            run: createTable),
        Command(
            path: ["table", "list"], summary: "list tables", examples: ["table list --dir /tmp/rk"],
            run: Command.showing(API.ListTables()) { StatusReport.tables($0.tables, $1) }),
        Command(
            path: ["table", "describe"], summary: "show a table and its shards",
            positionals: [Positional(name: "NAME", kind: .table)],
            examples: ["table describe stocks --dir /tmp/rk -o json"], run: describeTable),
        Command(
            path: ["table", "swap"], summary: "exchange the names of two tables atomically",
            details: """
                Puts a restored or imported table in the place of a live one. Clients wait briefly,
                and then all of them use the other table. No record is copied or deleted: run the
                command again to undo it. Permissions, quotas and colocation stay with the names.
                """,
            positionals: [
                Positional(name: "TABLE", kind: .table), Positional(name: "OTHER", kind: .table),
            ],
            flags: [
                OperationLauncher.dryRunFlag,
                .toggle("wait", "wait until the swap finishes (default)"),
                .toggle("no-wait", "return once the swap has started"),
            ],
            examples: [
                "table swap stocks stocks-restored --dry-run --dir /tmp/rk",
                "table swap stocks stocks-restored --dir /tmp/rk",
            ],
            run: swapTables),
        Command(
            path: ["table", "drop"], summary: "drop a table with all its records",
            details: "Asks for confirmation. Without a terminal, --yes is required.",
            positionals: [Positional(name: "NAME", kind: .table)],
            flags: [.toggle("yes", "skip the confirmation prompt")],
            examples: ["table drop stocks --dir /tmp/rk", "table drop stocks --yes --dir /tmp/rk"],
            run: dropTable),
    ]

    private static func createTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let splits = invocation.strings("split")
        let isQuorum = invocation.string("consistency") == "quorum"
        let partition = invocation.string("partition")?.lowercased()
        let isHash = partition.map { $0 == "hash" } ?? isQuorum
        let ranges = try invocation.int("vranges", in: 2...Limits.initialShardsMax)
        if isHash, !splits.isEmpty {
            throw invocation.usage("--split is for range tables; --vranges divides a hash table")
        }
        if !isHash, ranges != nil {
            throw invocation.usage(
                "--vranges is for --partition hash; --split divides a range table")
        }
        let quorumFlags = ["conflicts", "read", "sloppy", "weak", "write"]
        if !isQuorum { try invocation.reject(quorumFlags, "requires --consistency quorum") }
        let acks = invocation.string("acks")
        let request = API.CreateTable(
            name: name, partitioning: isHash ? "HASH" : "RANGE", virtualRanges: ranges,
            engine: invocation.string("engine")?.uppercased(),
            replicas: try invocation.int("replicas", in: 1...5),
            splits: splits.isEmpty ? nil : splits,
            ifMissing: invocation.has("if-not-exists") ? true : nil,
            acks: acks == "majority" ? nil : acks, consistency: isQuorum ? "quorum" : nil,
            write: try invocation.int("write", in: 1...5),
            read: try invocation.int("read", in: 1...5), conflicts: invocation.string("conflicts"),
            sloppy: invocation.has("sloppy") ? true : nil, weak: invocation.has("weak") ? true : nil
        )
        let result = try Cluster(invocation).call(request)
        if isQuorum, result.table.quorum == nil {
            throw Failure(.refused, "'\(name)' already exists, and is not a quorum table")
        }
        return invocation.output.print(result) { StatusReport.tables([$0.table], $1) }
    }

    private static func describeTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.output.show(
            API.DescribeTable(name: invocation.positionals[0]), from: Cluster(invocation)
        ) {
            StatusReport.tables([$0], $1) + mismatch(in: $0) + StatusReport.transactions(of: $0) + [
                ""
            ]
                + StatusReport.shards($0.shards.elements, $1)
        }
    }

    private static func mismatch(in table: TableView) -> [String] {
        guard let count = table.mismatchedShards else { return [] }
        return [
            "",
            "shards in groups with another engine or replica count: \(count); unless kvctl ops list "
                + "shows the change running, repeat kvctl table set",
        ]
    }

    private static func swapTables(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let request = API.SwapTables(
            table: invocation.positionals[0], with: invocation.positionals[1])
        // Scripts wait too, since their next command may drop the name that should hold the old table.
        return invocation.has("dry-run")
            ? try OperationLauncher(invocation).startOrPlan(request)
            : try OperationLauncher(invocation).start(request, waitsByDefault: true)
    }

    private static func dropTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        return try TableDrop.run(table: name, describedAs: "table '\(name)'", invocation)
    }
}
