// Hash commands with a FIELDS list: TTLs of fields, HGETEX, HSETEX and HGETDEL.

import KVBase
import RESP
import SecurityCore
import ValueCore

enum HashExpiryCommands {
    /// The latest expiry time of a field, in Unix milliseconds, as in Redis.
    private static let fieldExpiryMax: Int64 = (1 << 46) - 1

    static let all: [DataCommand] = [
        expire(
            "hexpire", .seconds,
            summary: "set a TTL on records; returns for each 1, 0 if the condition failed, -2 if it"
                + " is missing, 2 if it expired at once"),
        expire(
            "hpexpire", .milliseconds, summary: "like HEXPIRE, but with the TTL in milliseconds"),
        expire(
            "hexpireat", .unixSeconds, summary: "set the expiry time of records, in Unix seconds"),
        expire(
            "hpexpireat", .unixMilliseconds,
            summary: "set the expiry time of records, in Unix milliseconds"),
        DataCommand(
            spec(
                "hpersist", arity: -5, .write,
                summary: "remove the TTL of records; returns 1 for each that had one, else -1 or -2"
            ),
            .update(.modify) { (command) throws(DatabaseError) in
                UpdateRequest(
                    arguments: try fields(command, at: 2),
                    update: ValueUpdate(.keep, .dropped, .ifWithDeadline))
            },
            reply: .each { $1.integer(Int64($0.response.persistReply)) }),
        DataCommand(
            spec("hgetdel", arity: -5, [.read, .write], summary: "read records and delete them"),
            .update(.getAndDelete) { (command) throws(DatabaseError) in
                UpdateRequest(
                    arguments: try fields(command, at: 2),
                    update: ValueUpdate(.remove, nil, .returnsValue))
            },
            reply: .each(Replies.value)),
        DataCommand(
            spec(
                "hgetex", arity: -5, [.read, .write],
                syntax: "table [EX seconds] [PX milliseconds] [EXAT seconds] [PXAT milliseconds] "
                    + "[PERSIST] FIELDS count key [key ...]",
                summary: "read records and change their TTL"),
            .update(.getAndModify, parseGet), reply: .each(Replies.value)),
        DataCommand(
            spec(
                "hsetex", arity: -6, .write, perhaps: .create,
                syntax: "table [FNX|FXX] [EX seconds] [PX milliseconds] [EXAT seconds] "
                    + "[PXAT milliseconds] [KEEPTTL] FIELDS count key value [key value ...]",
                summary: "write records with a TTL; returns 0 if FNX or FXX failed, else 1"),
            .update(.modify, parseSet), reply: .one(Replies.isApplied)),
        ttl(
            "httl", .seconds,
            summary:
                "return the TTL of records in seconds; -1 if a record has no TTL, -2 if it does not exist"
        ),
        ttl("hpttl", .milliseconds, summary: "like HTTL, but returns milliseconds"),
        ttl(
            "hexpiretime", .unixSeconds,
            summary: "return the expiry time of records in Unix seconds; -1 and -2 as for HTTL"),
        ttl(
            "hpexpiretime", .unixMilliseconds,
            summary: "like HEXPIRETIME, but returns Unix milliseconds"),
    ]

    private static func expire(_ name: String, _ unit: ExpiryUnit, summary: String) -> DataCommand {
        DataCommand(
            spec(
                name, arity: -6, .write,
                syntax: "table \(unit.argumentName) [NX|XX|GT|LT] FIELDS count key [key ...]",
                summary: summary),
            .update(.modify) { (command) throws(DatabaseError) in
                let lifetime = try fieldLifetime(command, 2, unit, name)
                let condition = command.expiryCondition(3)
                return UpdateRequest(
                    arguments: try fields(
                        command, at: condition == nil ? 3 : 4,
                        countError: "Parameter `numFields` should be greater than 0"),
                    update: ValueUpdate(.keep, lifetime, condition ?? []))
            },
            reply: .each { $1.integer(Int64($0.response.expireReply)) })
    }

    private static func ttl(_ name: String, _ unit: ExpiryUnit, summary: String) -> DataCommand {
        DataCommand(
            spec(name, arity: -5, .read, summary: summary),
            .get(.expiry) { (command) throws(DatabaseError) in
                GetRequest(positions: try fields(command, at: 2))
            },
            reply: .each(Replies.expiry(unit, isField: true)))
    }

    private static func spec(
        _ name: String, arity: Int, _ permissions: TablePermissions, perhaps: TablePermissions = [],
        syntax: String = "table FIELDS count key [key ...]", summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: .hash, access: .names(permissions, perhaps: perhaps),
            keyPosition: 1, syntax: syntax, summary: summary)
    }

    // MARK: Arguments

    private static func parseGet(_ command: ParsedCommand) throws(DatabaseError) -> UpdateRequest {
        var lifetime = Lifetime.kept
        var index = 2
        if command.argument(index, is: "PERSIST") {
            lifetime = .dropped
            index += 1
        } else if let unit = command.expiryUnit(index) {
            lifetime = try fieldLifetime(command, index + 1, unit, "hgetex")
            index += 2
        }
        return UpdateRequest(
            arguments: try fields(command, at: index),
            update: ValueUpdate(.keep, lifetime, .returnsValue))
    }

    /// Parses HSETEX, whose options may come in any order.
    private static func parseSet(_ command: ParsedCommand) throws(DatabaseError) -> UpdateRequest {
        func refuse(_ message: String) -> DatabaseError { DatabaseError(.invalidRequest, message) }
        var lifetime: Lifetime?
        var conditions: UpdateOptions = []
        var index = 2
        while index < command.count, !command.argument(index, is: "FIELDS") {
            let isAbsent = command.argument(index, is: "FNX")
            if isAbsent || command.argument(index, is: "FXX") {
                guard conditions.isEmpty else {
                    throw refuse("Only one of FXX or FNX arguments can be specified")
                }
                conditions = isAbsent ? .ifAbsent : .ifPresent
                index += 1
                continue
            }
            let unit = command.expiryUnit(index)
            guard unit != nil || command.argument(index, is: "KEEPTTL") else {
                throw refuse("unknown argument: \(command.text(index).prefix(64))")
            }
            guard lifetime == nil else {
                throw refuse(
                    "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
            }
            if let unit {
                index += 1
                guard index < command.count else { throw refuse("missing expire time") }
                lifetime = try fieldLifetime(command, index, unit, "hsetex")
            } else {
                lifetime = .kept
            }
            index += 1
        }
        let start = index + 2
        guard start < command.count else {
            throw .wrongArity("hsetex")
        }
        guard let count = Int64(canonical: command[index + 1]), count > 0 else {
            throw refuse("invalid number of fields")
        }
        guard count <= Limits.commandFieldsMax, command.count - start == 2 * Int(count) else {
            throw .wrongArity("hsetex")
        }
        return UpdateRequest(
            arguments: try command.list(from: start, hasValues: true),
            update: ValueUpdate(.keep, lifetime ?? .dropped), hasValues: true, condition: conditions
        )
    }

    private static func fieldLifetime(
        _ command: ParsedCommand, _ index: Int, _ unit: ExpiryUnit, _ name: String
    ) throws(DatabaseError) -> Lifetime {
        let count = try command.canonicalInteger(index)
        guard count >= 0 else {
            throw DatabaseError(.invalidRequest, "invalid expire time, must be >= 0")
        }
        return try unit.lifetime(count, latest: fieldExpiryMax, command: name)
    }

    /// Parses `FIELDS count field ...` to the end, and returns the positions of the fields.
    private static func fields(
        _ command: ParsedCommand, at index: Int,
        countError: String = "Number of fields must be a positive integer"
    ) throws(DatabaseError) -> Range<Int> {
        guard index + 1 < command.count, command.argument(index, is: "FIELDS") else {
            throw DatabaseError(
                .invalidRequest,
                "Mandatory argument FIELDS is missing or not at the right position")
        }
        guard let count = Int64(canonical: command[index + 1]), count > 0 else {
            throw DatabaseError(.invalidRequest, countError)
        }
        guard count == command.count - index - 2 else {
            throw DatabaseError(
                .invalidRequest,
                "The `numfields` parameter must match the number of arguments")
        }
        return try command.list(from: index + 2)
    }
}
