// `kvctl table colocate`, `release` and `set`.

/// The commands that keep tables in one group for transactions, release them again, and set the scope in which a
/// table's transactions are atomic.
enum ColocationCommands {
    static let commands: [Command] = [
        Command(
            path: ["table", "colocate"], summary: "keep tables in one group for transactions",
            details: """
                The controller moves all shards of these tables into one group, and no rule separates
                them again. Name _keys to include the Redis keys of database 0. Tables that have
                shared a transaction are kept together without this command.
                """,
            positionals: [Positional(name: "TABLE", kind: .table, isRepeated: true)],
            examples: ["table colocate stocks --dir /tmp/rk"],
            run: { (invocation) throws(Failure) in
                try invocation.change(
                    API.ColocateTables(names: invocation.positionals),
                    "colocated; kvctl table describe shows when all shards are in one group")
            }),
        Command(
            path: ["table", "release"], summary: "let the rules spread colocated tables again",
            details: "The next transaction over several of its records colocates a table again.",
            positionals: [Positional(name: "TABLE", kind: .table, isRepeated: true)],
            examples: ["table release stocks --dir /tmp/rk"],
            run: { (invocation) throws(Failure) in
                try invocation.change(
                    API.ReleaseTables(names: invocation.positionals),
                    "released: the rules may split and move the shards again")
            }),
        Command(
            path: ["table", "set"], summary: "change an option of a table",
            details: """
                With --transactions shard, a MULTI block without WATCH is atomic only within each
                shard, so the table can be split. This suits clients that wrap every pipeline in
                MULTI, as redis-py does. With block, the default, the whole block is atomic.
                """,
            positionals: [Positional(name: "TABLE", kind: .table)],
            flags: [
                .option(
                    "transactions", "SCOPE", choices: ["block", "shard"],
                    "what a MULTI block is atomic in")
            ],
            examples: ["table set stocks --transactions shard --dir /tmp/rk"], run: setTable),
    ]

    private static func setTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let scope = invocation.string("transactions") else {
            throw invocation.usage("give the option to change: --transactions block or shard")
        }
        let name = invocation.positionals[0]
        return try invocation.change(
            API.SetTable(name: name, transactions: scope),
            "transactions on table '\(name)' are atomic per \(scope)")
    }
}

extension StatusReport {
    /// The lines of `table describe` about transactions; none for a table without such options.
    static func transactions(of table: TableView) -> [String] {
        var lines: [String] = []
        if table.transactions == "shard" {
            lines.append("transactions without WATCH are atomic only within each shard")
        }
        if let colocation = table.colocation {
            let cause =
                colocation.declared
                ? "declared" : "for transactions of client \(colocation.client ?? "")"
            lines.append(
                "colocated: \((colocation.tables ?? []).joined(separator: ", ")) (\(cause))"
                    + (colocation.separated ? "; not in one group yet" : ""))
        }
        return lines.isEmpty ? [] : [""] + lines
    }
}
