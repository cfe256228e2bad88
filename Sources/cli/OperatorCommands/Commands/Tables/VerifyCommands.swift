import AdminAPI
import ControllerCore
import Quantities
import RESP

/// Verifies live tables, and salvages damaged collections.
enum VerifyCommands {
    static let commands: [Command] = [
        Command(
            path: ["table", "verify"],
            summary: "compare the replicas of live tables, and check their collections",
            details: """
                Without TABLE, verifies all tables and Redis databases (_keys, _db1, ...), except quorum tables.
                Each node reads one shard at a time, at no more than scrub.rate. kvctl ops pauses or cancels it.
                Exits 5 if replicas differ or keys are damaged, and names them; also if a replica was not compared.
                """,
            positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
            flags: [.toggle("no-wait", "return once the operation has started")],
            examples: ["table verify --dir /tmp/rk", "table verify stocks --dir /tmp/rk"],
            run: { invocation throws(Failure) in
                try OperationLauncher(invocation).start(
                    API.VerifyTables(table: invocation.positionals.first), waitsByDefault: true)
            }),
        Command(
            path: ["keys", "salvage"],
            summary: "copy the readable elements of a damaged collection to a new key",
            details: """
                KEY is not changed; stop its writers first. Inspect NEW, then replace KEY with the Redis command RENAME.
                NEW gets no TTL. In a sharded database, both keys need the same hash tag: jobs and {jobs}:saved.
                """,
            positionals: [Positional(name: "KEY"), Positional(name: "NEW")],
            flags: [Flag.database],
            examples: ["keys salvage jobs jobs:saved --database 1 --dir /tmp/rk"],
            run: salvageKey),
    ]

    private static func salvageKey(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let names = invocation.positionals
        guard let source = KeyText.key(names[0]), let destination = KeyText.key(names[1]) else {
            throw invocation.usage(#"a backslash in a key must begin an escape such as \x5c"#)
        }
        let database = try invocation.keyDatabase()
        let cluster = try Cluster(invocation)
        let router = try cluster.router()
        try cluster.call(redis("SELECT", "\(database)"), at: router)
        var (cursor, count) = ("0", Int64(0))
        repeat {
            let reply: RESPReply
            do throws(Failure) {
                reply = try cluster.call(
                    redis("KV.SALVAGE") + [source, destination] + redis(cursor), at: router)
            } catch {
                let advice = count == 0 ? "" : "; delete \(names[1]) before you try again"
                throw Failure(error.code, "cannot salvage \(names[0]): \(error.message)\(advice)")
            }
            guard case .array(let fields) = reply, fields.count == 2, let next = fields[0].text,
                let total = fields[1].integer
            else { throw Failure(.failure, "the router's reply to KV.SALVAGE is invalid") }
            (cursor, count) = (next, total)
        } while cursor != "0"
        let json: JSONValue = ["elements": .integer(count)]
        return invocation.output.print(
            json, line: "copied \(Quantity.of(Int(count), "element")) of \(names[0]) to \(names[1])"
        )
    }
}

extension OperationView {
    /// Whether the operation completed its work, and failed only because it found damaged data.
    var hasFoundDefects: Bool { knownStep == .failed && findings != nil }

    /// Whether a verification completed without some replica.
    var hasSkippedReplicas: Bool { knownStep == .done && verification?.partialShards ?? 0 > 0 }
}

enum DataFindingsReport {
    /// Formats each defect with its remedy.
    static func lines(_ findings: DataFindingsView) -> [String] {
        var lines: [String] = []
        for shard in findings.divergentShards {
            lines.append(
                "  differs  shard \(shard.shard) of \(shard.table), in group \(shard.group), on "
                    + shard.nodes.joined(separator: ", "))
            lines.append("  remedy   \(shard.advice)")
        }
        lines += omitted(findings.divergentShardCount, listed: findings.divergentShards.count)
        for key in findings.damagedKeys {
            let location = key.database.map { "database \($0)" } ?? "table \(key.table)"
            lines.append("  damaged  \(TextTable.plain(key.key)) in \(location): \(key.problem)")
        }
        lines += omitted(findings.damagedKeyCount, listed: findings.damagedKeys.count)
        if findings.damagedKeyCount > 0 {
            lines += [
                "  remedy   copy what is readable: kvctl keys salvage KEY NEW --database N; then RENAME NEW KEY",
                "           or restore an earlier state with kvctl keys restore, or delete the key with DEL",
            ]
        }
        return lines
    }

    private static func omitted(_ count: UInt64, listed: Int) -> [String] {
        guard count > listed else { return [] }
        return [
            "           and \(count - UInt64(listed)) more; repair these, then run kvctl table verify"
        ]
    }
}
