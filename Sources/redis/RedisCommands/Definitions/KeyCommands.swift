// Commands on keys of any type.

import KVBase
import RESP
import SecurityCore
import ShardCore
import ValueCore

enum KeyCommands {
    static let all: [DataCommand] = [
        delete,
        delete.alias("unlink", summary: "delete keys and tables; an alias of DEL"),
        exists("exists", summary: "count how many of the given keys and tables exist"),
        exists(
            "touch",
            summary: "count the given keys that exist, like EXISTS; access times are not tracked"),
        DataCommand(
            spec(
                "type", arity: 2, .names(.read),
                summary: "return the type of a key, or none"),
            .get(.metadata, GetRequest.keys),
            reply: .one { result, writer in
                writer.simple(result.exists ? result.kind.typeName : "none")
            }),
        expire("expire", .seconds, summary: "set a key's TTL"),
        expire("pexpire", .milliseconds, summary: "set a key's TTL"),
        expire("expireat", .unixSeconds, summary: "set a key's expiry time, in Unix seconds"),
        expire(
            "pexpireat", .unixMilliseconds, summary: "set a key's expiry time, in Unix milliseconds"
        ),
        DataCommand(
            spec(
                "persist", arity: 2, .names(.write),
                summary: "remove a key's TTL; returns 1 if it had one"),
            .update(.modify) { (command) throws(DatabaseError) in
                var request = try UpdateRequest(
                    ValueUpdate(.keep, .dropped, .ifWithDeadline), at: 1, of: command)
                // A table never expires.
                request.skipsTables = true
                return request
            },
            reply: .one { $1.integer($0.response.persistReply == 1 ? 1 : 0) }),
        ttl(
            "ttl", .seconds,
            summary:
                "return the TTL of a key in seconds; -1 if it has no TTL, -2 if it does not exist"),
        ttl("pttl", .milliseconds, summary: "return a key's TTL in milliseconds"),
        ttl(
            "expiretime", .unixSeconds,
            summary: "return a key's expiry time in Unix seconds; -1 and -2 as for TTL"),
        ttl(
            "pexpiretime", .unixMilliseconds,
            summary: "return a key's expiry time in Unix milliseconds"),
        rename("rename", replaces: true, summary: "rename a key", reply: .ok),
        rename(
            "renamenx", replaces: false, summary: "rename a key, unless the new key exists",
            reply: .one(Replies.isApplied)),
        DataCommand(
            spec(
                "copy", arity: -3, .pair(.read, .write), last: 2, isBarrier: true,
                syntax: "source destination [DB index] [REPLACE]",
                summary: "copy a value to another key"),
            .copy(parseCopy), reply: .one(Replies.isApplied)),
    ]

    private static let delete = DataCommand(
        spec(
            "del", arity: -2, .names(.write, perhaps: .drop), last: -1,
            syntax: "key [key ...]",
            summary: "delete keys, and drop tables with all their records; returns how many existed"
        ),
        .delete { (command) throws(DatabaseError) in
            DeleteRequest(positions: try command.list(from: 1))
        },
        reply: .count(existing: true))

    private static func exists(_ name: String, summary: String) -> DataCommand {
        DataCommand(
            spec(
                name, arity: -2, .names(.read), last: -1,
                syntax: "key [key ...]", summary: summary),
            .get(.metadata, GetRequest.keys), reply: .count(existing: true))
    }

    private static func ttl(_ name: String, _ unit: ExpiryUnit, summary: String) -> DataCommand {
        DataCommand(
            spec(name, arity: 2, .names(.read), summary: summary),
            .get(.expiry, GetRequest.keys), reply: .one(Replies.expiry(unit, isField: false)))
    }

    private static func expire(_ name: String, _ unit: ExpiryUnit, summary: String) -> DataCommand {
        DataCommand(
            spec(
                name, arity: -3, .names(.write), syntax: "key \(unit.argumentName) [NX|XX|GT|LT]",
                summary: summary),
            .updateKey { (command) throws(DatabaseError) in try parseExpire(command, unit, name) },
            reply: .one { $1.integer($0.response.expireReply > 0 ? 1 : 0) })
    }

    private static func parseExpire(
        _ command: ParsedCommand, _ unit: ExpiryUnit, _ name: String
    ) throws(DatabaseError) -> ValueUpdate {
        var conditions: UpdateOptions = []
        for index in 3..<command.count {
            guard let condition = command.expiryCondition(index) else {
                throw DatabaseError(
                    .invalidRequest, "Unsupported option \(command.text(index).prefix(64))")
            }
            conditions.insert(condition)
        }
        let comparisons: UpdateOptions = [.ifLater, .ifEarlier]
        if conditions.contains(.ifWithoutDeadline), conditions != .ifWithoutDeadline {
            throw DatabaseError(
                .invalidRequest,
                "NX and XX, GT or LT options at the same time are not compatible")
        }
        if conditions.isSuperset(of: comparisons) {
            throw DatabaseError(
                .invalidRequest, "GT and LT options at the same time are not compatible")
        }
        let lifetime = try unit.lifetime(try command.canonicalInteger(2), command: name)
        return ValueUpdate(.keep, lifetime, conditions)
    }

    private static func rename(_ name: String, replaces: Bool, summary: String, reply: ReplyFormat)
        -> DataCommand
    {
        DataCommand(
            spec(
                name, arity: 3, .pair([.read, .write], .write), last: 2, isBarrier: true,
                syntax: "key newkey", summary: summary),
            .copy { (command) throws(DatabaseError) in
                try command.checkSizes()
                return CopyRequest(removesSource: true, replacesDestination: replaces)
            },
            reply: reply)
    }

    private static func parseCopy(_ command: ParsedCommand) throws(DatabaseError) -> CopyRequest {
        var replaces = false
        var database: DatabaseID?
        var index = 3
        while index < command.count {
            if command.argument(index, is: "REPLACE") {
                replaces = true
                index += 1
            } else if command.argument(index, is: "DB"), index + 1 < command.count {
                database = try command.database(index + 1)
                index += 2
            } else {
                throw .syntax
            }
        }
        guard database != nil || compareBytes(command[1], command[2]) != 0 else {
            throw .sameObject
        }
        try command.checkSizes()
        return CopyRequest(removesSource: false, replacesDestination: replaces, database: database)
    }

    private static func spec(
        _ name: String, arity: Int, _ access: CommandAccess, last: Int? = nil,
        isBarrier: Bool = false, syntax: String = "key",
        summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: .generic, access: access, keyPosition: 1,
            lastKeyPosition: last, isBarrier: isBarrier,
            syntax: syntax, summary: summary)
    }
}
