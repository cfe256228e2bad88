// Commands on string values.

import KVBase
import RESP
import SecurityCore
import ValueCore

enum StringCommands {
    static let all: [DataCommand] = [
        get,
        DataCommand(
            spec(
                "mget", arity: -2, .read, last: -1, syntax: "key [key ...]",
                summary: "return the values of several keys, with nil for each missing key"),
            .get(.stringOrMissing, GetRequest.keys), reply: .each(Replies.value)),
        DataCommand(
            spec(
                "strlen", arity: 2, .read, syntax: "key",
                summary:
                    "return the length of a key's value in bytes, or 0 if the key does not exist"),
            .get(.string, GetRequest.keys), reply: .one(Replies.length)),
        getRange,
        getRange.alias("substr", summary: "return a substring of the value; an alias of GETRANGE"),
        set,
        setWithTTL("setex", .seconds),
        setWithTTL("psetex", .milliseconds),
        DataCommand(
            spec(
                "setnx", arity: 3, .write, syntax: "key value",
                summary: "set the value of a key only if the key does not exist"),
            .updateKey { ValueUpdate(.set($0[2]), nil, .ifAbsent) }, reply: .one(Replies.isApplied)),
        setMany("mset", ifAbsent: false, summary: "set the values of several keys", reply: .ok),
        setMany(
            "msetnx", ifAbsent: true,
            summary: "set several keys atomically, only if none of them exists",
            reply: .one(Replies.isApplied)),
        getSet,
        DataCommand(
            spec(
                "getex", arity: -2, [.read, .write],
                syntax:
                    "key [EX seconds] [PX milliseconds] [EXAT seconds] [PXAT milliseconds] [PERSIST]",
                summary: "read a value and change its TTL"),
            .updateKey(.getAndModify) { (command) throws(DatabaseError) in
                let options = try readOptions(command, from: 2, isSet: false)
                return ValueUpdate(.keep, try options.lifetime(command, "getex"), .returnsValue)
            },
            reply: .one(Replies.value),
            variants: [DataCommand.Variant(command: get) { $0.count == 2 }]),
        DataCommand(
            spec(
                "getdel", arity: 2, [.read, .write], syntax: "key",
                summary: "read a value and delete it"),
            .updateKey(.getAndDelete) { _ in ValueUpdate(.remove, nil, .returnsValue) },
            reply: .one(Replies.value)),
        DataCommand(
            spec(
                "append", arity: 3, .write, syntax: "key value",
                summary: "append to the value; returns its new length"),
            .updateKey { ValueUpdate(.append($0[2])) }, reply: .one(Replies.number)),
        DataCommand(
            spec(
                "setrange", arity: 4, .write, syntax: "key offset value",
                summary: "overwrite a part of the value; returns its new length"),
            .updateKey { (command) throws(DatabaseError) in
                let offset = try command.canonicalInteger(2)
                guard offset >= 0 else {
                    throw DatabaseError(.invalidRequest, "offset is out of range")
                }
                // The store rejects every offset beyond the longest value.
                return ValueUpdate(.overwrite(offset: UInt32(clamping: offset), command[3]))
            },
            reply: .one(Replies.number)),
        DataCommand(
            spec(
                "incr", arity: 2, [.read, .write], syntax: "key",
                summary: "increment by 1; returns the result"),
            .updateKey { _ in ValueUpdate(.add(1)) }, reply: .one(Replies.number)),
        DataCommand(
            spec(
                "decr", arity: 2, [.read, .write], syntax: "key",
                summary: "decrement by 1; returns the result"),
            .updateKey { _ in ValueUpdate(.add(-1)) }, reply: .one(Replies.number)),
        DataCommand(
            spec(
                "incrby", arity: 3, [.read, .write], syntax: "key increment",
                summary: "increment by an integer; returns the result"),
            .updateKey { (command) throws(DatabaseError) in
                ValueUpdate(.add(try command.canonicalInteger(2)))
            },
            reply: .one(Replies.number)),
        DataCommand(
            spec(
                "decrby", arity: 3, [.read, .write], syntax: "key decrement",
                summary: "decrement by an integer; returns the result"),
            .updateKey { (command) throws(DatabaseError) in
                let number = try command.canonicalInteger(2)
                guard number != .min else {
                    throw DatabaseError(.invalidRequest, "decrement would overflow")
                }
                return ValueUpdate(.add(-number))
            },
            reply: .one(Replies.number)),
        DataCommand(
            spec(
                "incrbyfloat", arity: 3, [.read, .write], syntax: "key decimal",
                summary: "increment by a decimal number; returns the result"),
            .updateKey { (command) throws(DatabaseError) in
                ValueUpdate(.addDecimal(try DecimalNumber(increment: command[2], isField: false)))
            },
            reply: .one(Replies.value)),
    ]

    private static let get = DataCommand(
        spec(
            "get", arity: 2, .read, syntax: "key",
            summary: "return the value of a key, or nil if it does not exist"),
        .get(.string, GetRequest.keys), reply: .one(Replies.value))

    private static let getRange = DataCommand(
        spec(
            "getrange", arity: 4, .read, syntax: "key first last",
            summary: "return a substring of the value; negative offsets count from its end"),
        .get(.string) { (command) throws(DatabaseError) in
            _ = try ByteRange(command)
            try command.checkSizes()
            return GetRequest(positions: 1..<2)
        },
        reply: .parameterized { (command) throws(DatabaseError) in
            let range = try ByteRange(command)
            return { result, writer in
                if let value = result.value {
                    writer.bulk(range.of(value))
                } else {
                    writer.bulk("")
                }
            }
        })

    private static let getSet = DataCommand(
        spec(
            "getset", arity: 3, [.read, .write], syntax: "key value",
            summary: "write a value; returns the previous one"),
        .updateKey(.getAndModify) { ValueUpdate(.set($0[2]), nil, .returnsValue) },
        reply: .one(Replies.value))

    private static let set = DataCommand(
        CommandSpec(
            name: "set", arity: -3, group: .string, access: .names(.write, perhaps: .read),
            keyPosition: 1,
            syntax: "key value [NX|XX] [GET] [EX seconds] [PX milliseconds] [EXAT seconds] "
                + "[PXAT milliseconds] [KEEPTTL]",
            summary: "set the value of a key; returns nil if the NX or XX condition is not met",
            readOption: "GET"),
        .update(.modify, parseSet), reply: .one { if $0.isApplied { $1.ok() } else { $1.null() } },
        variants: [setAndGet])

    private static let setAndGet = DataCommand.Variant(
        command: DataCommand(getSet.spec, .update(.getAndModify, parseSet), reply: getSet.reply)
    ) { command in
        (3..<command.count).contains { command.argument($0, is: "GET") }
            && (try? setUpdate(command))?.options.contains(.returnsValue) == true
    }

    private static func parseSet(_ command: ParsedCommand) throws(DatabaseError) -> UpdateRequest {
        try UpdateRequest(setUpdate(command), at: 1, of: command)
    }

    private static func setUpdate(_ command: ParsedCommand) throws(DatabaseError) -> ValueUpdate {
        var update = ValueUpdate(.set(command[2]))
        guard command.count > 3 else { return update }
        let options = try readOptions(command, from: 3, isSet: true)
        update.options = options.conditions
        update.lifetime = try options.lifetime(command, "set") ?? .dropped
        return update
    }

    private static func setWithTTL(_ name: String, _ unit: ExpiryUnit) -> DataCommand {
        DataCommand(
            spec(
                name, arity: 4, .write, syntax: "key \(unit.argumentName) value",
                summary: "set the value of a key with a TTL"),
            .updateKey { (command) throws(DatabaseError) in
                let ttl = try unit.lifetime(command.canonicalInteger(2), least: 1, command: name)
                return ValueUpdate(.set(command[3]), ttl)
            },
            reply: .ok)
    }

    private static func setMany(_ name: String, ifAbsent: Bool, summary: String, reply: ReplyFormat)
        -> DataCommand
    {
        DataCommand(
            spec(
                name, arity: -3, .write, last: -1, step: 2, isBarrier: ifAbsent,
                syntax: "key value [key value ...]", summary: summary),
            .put(ifAbsent: ifAbsent) { (command) throws(DatabaseError) in
                guard command.count % 2 == 1 else { throw .wrongArity(name) }
                return PutRequest(pairs: try command.list(from: 1, hasValues: true))
            },
            reply: reply)
    }

    private static func spec(
        _ name: String, arity: Int, _ permissions: TablePermissions, last: Int? = nil,
        step: Int = 1,
        isBarrier: Bool = false, syntax: String, summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: .string, access: .names(permissions), keyPosition: 1,
            lastKeyPosition: last, keyStep: step, isBarrier: isBarrier,
            syntax: syntax, summary: summary)
    }

    // MARK: Options of SET and GETEX

    private struct Options {
        var conditions: UpdateOptions = []
        /// The lifetime that KEEPTTL or PERSIST selects.
        var fixed: Lifetime?
        var unit: ExpiryUnit?
        /// The position of the number to which `unit` applies.
        var index = 0

        func lifetime(
            _ command: ParsedCommand, _ name: String
        ) throws(DatabaseError) -> Lifetime? {
            guard let unit else { return fixed }
            return try unit.lifetime(
                try command.canonicalInteger(index), least: 1, command: name)
        }
    }

    private static func readOptions(
        _ command: ParsedCommand, from start: Int, isSet: Bool
    ) throws(DatabaseError) -> Options {
        var options = Options()
        var index = start
        while index < command.count {
            if isSet, command.argument(index, is: "NX"), !options.conditions.contains(.ifPresent) {
                options.conditions.insert(.ifAbsent)
            } else if isSet, command.argument(index, is: "XX"),
                !options.conditions.contains(.ifAbsent)
            {
                options.conditions.insert(.ifPresent)
            } else if isSet, command.argument(index, is: "GET") {
                options.conditions.insert(.returnsValue)
            } else if options.unit == nil, isSet, command.argument(index, is: "KEEPTTL") {
                options.fixed = .kept
            } else if options.unit == nil, !isSet, command.argument(index, is: "PERSIST") {
                options.fixed = .dropped
            } else if options.fixed == nil, index + 1 < command.count,
                let unit = command.expiryUnit(index), options.unit == nil || options.unit == unit
            {
                options.unit = unit
                index += 1
                options.index = index
            } else {
                throw .syntax
            }
            index += 1
        }
        return options
    }
}

/// The part of a value that GETRANGE names. Both ends are inclusive, and may count from the end.
struct ByteRange: Equatable {
    var first: Int64
    var last: Int64

    func of(_ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        let count = Int64(bytes.count)
        let start = max(0, first < 0 ? count + first : first)
        let end = min(count - 1, last < 0 ? max(0, count + last) : last) + 1
        guard start < end, first >= 0 || last >= 0 || first <= last else {
            return UnsafeRawBufferPointer(start: nil, count: 0)
        }
        return UnsafeRawBufferPointer(rebasing: bytes[Int(start)..<Int(end)])
    }
}

extension ByteRange {
    fileprivate init(_ command: ParsedCommand) throws(DatabaseError) {
        self.init(first: try command.canonicalInteger(2), last: try command.canonicalInteger(3))
    }
}
