// Commands on hashes. Each serves both inline hashes and tables.

import KVBase
import RESP
import SecurityCore
import ValueCore

enum HashCommands {
    static let basic: [DataCommand] = [
        DataCommand(
            spec(
                "hset", arity: -4, .write, perhaps: .create,
                syntax: "table key value [key value ...]",
                summary: "write records; returns how many are new"),
            .put(ifAbsent: false) { (command) throws(DatabaseError) in
                PutRequest(pairs: try pairs(command, "hset"), needsExistence: true)
            },
            reply: .count(existing: false)),
        DataCommand(
            spec(
                "hmset", arity: -4, .write, perhaps: .create,
                syntax: "table key value [key value ...]", summary: "write records; returns OK"),
            .put(ifAbsent: false) { (command) throws(DatabaseError) in
                PutRequest(pairs: try pairs(command, "hmset"))
            },
            reply: .ok),
        DataCommand(
            spec(
                "hsetnx", arity: 4, .write, perhaps: .create, syntax: "table key value",
                summary: "write a record only if its key does not exist"),
            .put(ifAbsent: true) { (command) throws(DatabaseError) in
                PutRequest(pairs: try pairs(command, "hsetnx"))
            },
            reply: .one(Replies.isApplied)),
        DataCommand(
            spec(
                "hget", arity: 3, .read, syntax: "table key",
                summary: "return the value of a key, or nil"),
            .get(.string, fields), reply: .one(Replies.value)),
        DataCommand(
            spec(
                "hmget", arity: -3, .read, syntax: "table key [key ...]",
                summary: "return the values of keys, nil for those that are missing"),
            .get(.string, fields), reply: .each(Replies.value)),
        DataCommand(
            spec(
                "hdel", arity: -3, .write, syntax: "table key [key ...]",
                summary: "delete records; returns how many existed"),
            .delete { (command) throws(DatabaseError) in
                DeleteRequest(positions: try command.records())
            },
            reply: .count(existing: true)),
        DataCommand(
            spec(
                "hexists", arity: 3, .read, syntax: "table key",
                summary: "return 1 if the record exists, otherwise 0"),
            .get(.metadata, fields), reply: .count(existing: true)),
        DataCommand(
            spec(
                "hstrlen", arity: 3, .read, syntax: "table key",
                summary:
                    "return the length of a record's value in bytes, or 0 if the record does not exist"
            ),
            .get(.string, fields), reply: .one(Replies.length)),
    ]

    static let counters: [DataCommand] = [
        DataCommand(
            spec(
                "hincrby", arity: 4, [.read, .write], perhaps: .create,
                syntax: "table key increment",
                summary: "increment a record's integer value; returns the result"),
            .update(.modify) { (command) throws(DatabaseError) in
                try UpdateRequest(
                    ValueUpdate(.add(command.canonicalInteger(3))), at: 2, of: command)
            },
            reply: .one(Replies.number)),
        DataCommand(
            spec(
                "hincrbyfloat", arity: 4, [.read, .write], perhaps: .create,
                syntax: "table key decimal",
                summary: "increment by a decimal number; returns the result"),
            .update(.modify) { (command) throws(DatabaseError) in
                let increment = try DecimalNumber(increment: command[3], isField: true)
                return try UpdateRequest(ValueUpdate(.addDecimal(increment)), at: 2, of: command)
            },
            reply: .one(Replies.value)),
    ]

    static let scans: [DataCommand] = [
        scan("hlen", summary: "return the number of records in a table (counted by scanning it)") {
            _ in
            ScanRequest(selection: .count, reply: .count)
        },
        scan("hkeys", summary: "return all keys of a table, sorted") { _ in
            ScanRequest(selection: .all, reply: .keys)
        },
        scan("hvals", summary: "return all values of a table, sorted by key") { _ in
            let reply = ScanReply(
                header: { $1.array(count: $0.count) }, entry: { $1.bulk($0.value) })
            return ScanRequest(selection: .all, reply: reply)
        },
        scan("hgetall", summary: "return all keys and values of a table, sorted by key") { _ in
            let reply = ScanReply { summary, writer in
                writer.map(pairs: summary.count)
            } entry: { entry, writer in
                writer.bulk(entry.key)
                writer.bulk(entry.value)
            }
            return ScanRequest(selection: .all, reply: reply)
        },
        scan(
            "hscan", arity: -3, syntax: "table cursor [MATCH pattern] [COUNT n] [NOVALUES]",
            summary: "iterate over a table; returns one page of records and the next cursor"
        ) { (command) throws(DatabaseError) in
            try .page(command, cursorAt: 2, isOfKeys: false)
        },
    ]

    static let sample = scan(
        "hrandfield", arity: -2, syntax: "table [count [WITHVALUES]]",
        summary: "return random keys of a table; a negative count allows repeats"
    ) { (command) throws(DatabaseError) in
        guard command.count > 2 else {
            return ScanRequest(selection: .sample(count: 1, hasValues: false), reply: .keyOrNull)
        }
        let count = Int(clamping: try command.canonicalInteger(2))
        let hasValues = command.count == 4 && command.argument(3, is: "WITHVALUES")
        guard command.count == 3 || hasValues else { throw .syntax }
        guard count >= -ReplyLimits.recordsMax else {
            throw DatabaseError(
                .tooLarge,
                "count too large: at most \(ReplyLimits.recordsMax) keys are returned at once")
        }
        // Only RESP3 nests the pairs.
        let pairs = ScanReply { summary, writer in
            writer.array(count: writer.version == .two ? 2 * summary.count : summary.count)
        } entry: { entry, writer in
            if writer.version != .two { writer.array(count: 2) }
            writer.bulk(entry.key)
            writer.bulk(entry.value)
        }
        return ScanRequest(
            selection: .sample(count: count, hasValues: hasValues), reply: hasValues ? pairs : .keys
        )
    }

    private static func fields(_ command: ParsedCommand) throws(DatabaseError) -> GetRequest {
        GetRequest(positions: try command.records())
    }

    private static func pairs(_ command: ParsedCommand, _ name: String) throws(DatabaseError)
        -> Range<Int>
    {
        guard command.count % 2 == 0 else { throw .wrongArity(name) }
        return try command.records(hasValues: true)
    }

    private static func scan(
        _ name: String, arity: Int = 2, syntax: String = "table", summary: String,
        _ parse: @escaping ArgumentParser<ScanRequest>
    ) -> DataCommand {
        DataCommand(
            spec(name, arity: arity, .read, isBarrier: true, syntax: syntax, summary: summary),
            .scan(parse))
    }

    private static func spec(
        _ name: String, arity: Int, _ permissions: TablePermissions, perhaps: TablePermissions = [],
        isBarrier: Bool = false, syntax: String, summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: .hash, access: .names(permissions, perhaps: perhaps),
            keyPosition: 1, isBarrier: isBarrier,
            syntax: syntax,
            summary: summary)
    }
}
