// `kvctl table set`.

/// The command that changes a table's engine, its replica count, or the scope in which its transactions are atomic.
enum TableSetCommand {
    static let command = Command(
        path: ["table", "set"], summary: "change the engine, replicas or transactions of a table",
        details: """
            With --engine or --replicas, the shards move to groups of that kind, one at a time,
            while clients keep reading and writing. Name colocated tables together. Cancelling
            the operation moves the shards back.

            With --transactions shard, a MULTI block without WATCH is atomic only within each
            shard, so the table can be split. This suits clients that wrap every pipeline in
            MULTI, as redis-py does. With block, the default, the whole block is atomic.
            """,
        positionals: [Positional(name: "TABLE", kind: .table, isRepeated: true)],
        flags: [
            .option(
                "engine", "ENGINE", choices: ["lsm", "btree", "LSM", "BTREE"],
                "lsm (write heavy) or btree (read heavy)"),
            .option("replicas", "N", "replication factor: 1, 3 or 5"),
            .option(
                "transactions", "SCOPE", choices: ["block", "shard"],
                "what a MULTI block is atomic in"),
        ] + OperationLauncher.planFlags,
        examples: [
            "table set stocks --engine btree --dry-run --dir /tmp/rk",
            "table set stocks --transactions shard --dir /tmp/rk",
        ], run: run)

    private static func run(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if let scope = invocation.string("transactions") { return try setScope(scope, invocation) }
        let request = API.AlterTables(
            names: invocation.positionals, engine: invocation.string("engine")?.uppercased(),
            replicas: try invocation.int("replicas", in: 1...5))
        try invocation.require(
            request.engine != nil || request.replicas != nil,
            "give the option to change: --engine, --replicas or --transactions")
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func setScope(_ scope: String, _ invocation: Invocation) throws(Failure)
        -> ExitCode
    {
        try invocation.reject(
            ["engine", "replicas", "dry-run", "wait", "no-wait"],
            "cannot be combined with --transactions")
        try invocation.require(invocation.positionals.count == 1, "--transactions takes one table")
        let name = invocation.positionals[0]
        return try invocation.change(
            API.SetTable(name: name, transactions: scope),
            "transactions on table '\(name)' are atomic per \(scope)")
    }
}
