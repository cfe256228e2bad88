// `kvctl table colocate` and `release`.

/// The commands that keep tables in one group for transactions, and release them again.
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
    ]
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
