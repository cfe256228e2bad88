// KV.PUT, KV.GET, KV.DEL and KV.LIST: records with sequencers and consistency levels.

import KVBase
import RESP
import SecurityCore
import SettingsCore
import ShardCore

public enum RecordCommands {
    static let basic = [put, get, delete]

    // MARK: KV.PUT

    private static let put = DataCommand(
        spec(
            "kv.put", arity: -4, .names(.write, perhaps: .create), syntax: putForm,
            summary: "write a record (with IF, as a compare-and-set); returns its sequencer"
                + " (version), and with ACKS the acknowledgement level"),
        .put(ifAbsent: false, parsePut),
        reply: .one { result, writer in
            guard let acks = result.acks else { return writer.bulk(result.sequencer) }
            writer.array(count: 2)
            writer.bulk(result.sequencer)
            writer.bulk(acks.description)
        },
        usageError: putUsage)

    private static let putForm =
        "table key value [IF sequencer|ABSENT] [ACKS LEADER|MAJORITY|ALL] [CONTEXT context]"
    private static let putUsage = usage("KV.PUT \(putForm)")

    private static func parsePut(_ command: ParsedCommand) throws(DatabaseError) -> PutRequest {
        var options = RecordWriteOptions()
        for index in stride(from: 4, to: command.count, by: 2) {
            guard index + 1 < command.count else { throw putUsage }
            if options.expected == nil, command.argument(index, is: "IF") {
                options.expected =
                    command.argument(index + 1, is: "ABSENT")
                    ? .zero : try sequencer(command, index + 1)
            } else if options.acks == nil, command.argument(index, is: "ACKS"),
                let acks = WriteAcks(name: command.text(index + 1))
            {
                options.acks = acks
            } else if options.context == nil, command.argument(index, is: "CONTEXT") {
                options.context = try context(command, index + 1)
            } else {
                throw putUsage
            }
        }
        try command.checkRecordSize(at: 2, hasValue: true)
        return PutRequest(pairs: 2..<4, options: options)
    }

    // MARK: KV.GET

    private static let get = DataCommand(
        spec(
            "kv.get", arity: -3, .names(.read), syntax: "table key [QUORUM] [STALE age]",
            summary:
                "return a record's value and sequencer, or nil; STALE reads any replica and adds its staleness in ms"
        ),
        .get(.string, parseGet),
        reply: .one { result, writer in
            guard result.exists || result.staleness != nil else { return writer.null() }
            writer.array(count: result.staleness == nil ? 2 : 3)
            if let value = result.value {
                writer.bulk(value)
                writer.bulk(result.sequencer)
            } else {
                writer.null()
                writer.null()
            }
            if let age = result.staleness {
                writer.integer(Int64(clamping: age.millisecondsRoundedUp))
            }
        },
        usageError: getUsage)

    private static let getUsage = usage(
        "KV.GET table key [QUORUM] [STALE age], such as STALE 500ms")

    private static func parseGet(_ command: ParsedCommand) throws(DatabaseError) -> GetRequest {
        var request = GetRequest(positions: 2..<3)
        if command.count == 4, command.argument(3, is: "QUORUM") {
            request.isQuorum = true
        } else if command.count == 5, command.argument(3, is: "STALE"),
            let age = age(command.text(4))
        {
            request.stalenessMax = age
        } else if command.count != 3 {
            throw getUsage
        }
        try command.checkRecordSize(at: 2)
        return request
    }

    /// Writes the reply of KV.GET for a table that keeps conflicting values: the values, then the context that a later
    /// write passes as CONTEXT.
    public static func writeConflicts(
        _ values: [Bytes], _ context: ReadContext, into writer: inout RESPWriter
    ) {
        writer.array(count: 2)
        writer.array(count: values.count)
        for value in values { writer.bulk(value) }
        writer.bulk(KeyCursor.text(of: context.bytes))
    }

    /// Parses the duration after STALE, such as `500ms`, ignoring case. Nil if it is invalid or too large.
    static func age(_ text: String) -> Nanoseconds? {
        // The bound leaves room to add the age to an instant.
        guard let age = try? DurationText.parse(text.lowercased()), age <= .seconds(3_600_000_000)
        else { return nil }
        return age
    }

    // MARK: KV.DEL

    private static let delete = DataCommand(
        spec(
            "kv.del", arity: -3, .names(.write), syntax: deleteForm,
            summary: "delete a record; returns 1 if it existed"),
        .delete { (command) throws(DatabaseError) in
            var request = DeleteRequest(positions: 2..<3)
            if command.count == 5, command.argument(3, is: "IF") {
                request.options.expected = try sequencer(command, 4)
            } else if command.count == 5, command.argument(3, is: "CONTEXT") {
                request.options.context = try context(command, 4)
            } else if command.count != 3 {
                throw deleteUsage
            }
            try command.checkRecordSize(at: 2)
            return request
        },
        reply: .count(existing: true), usageError: deleteUsage)

    private static let deleteForm = "table key [IF sequencer] [CONTEXT context]"
    private static let deleteUsage = usage("KV.DEL \(deleteForm)")

    // MARK: KV.LIST

    static let list = DataCommand(
        spec(
            "kv.list", arity: -2, .names(.read), isBarrier: true,
            syntax: "table [FROM key] [TO key] [LIMIT n] [CURSOR c] [QUORUM]",
            summary:
                "scan a key range in order; returns the next cursor (nil at the end), then the key,"
                + " value and sequencer (version) of each record"),
        .scan { (command) throws(DatabaseError) in
            let reply = ScanReply { page, writer in
                writer.array(count: 2)
                if let key = page.lastKey {
                    writer.bulk(KeyCursor.text(of: key))
                } else {
                    writer.null()
                }
                writer.array(count: 3 * page.count)
            } entry: { entry, writer in
                writer.bulk(entry.key)
                writer.bulk(entry.value)
                writer.bulk(entry.sequencer)
            }
            return ScanRequest(selection: .range(try ScanRange(command)), reply: reply)
        })

    /// The cursor of KV.LIST that continues after `key`.
    public static func cursor(after key: Bytes) -> Bytes { KeyCursor.text(of: key) }

    // MARK: Shared

    /// Whether the command is KV.PUT or KV.DEL with the option IF, even if its arguments are invalid. Any failure of
    /// such a write aborts its transaction.
    public static func hasCondition(_ command: ParsedCommand) -> Bool {
        let isPut = command.argument(0, is: "KV.PUT")
        guard isPut || command.argument(0, is: "KV.DEL") else { return false }
        return (0..<command.count).dropFirst(isPut ? 4 : 3).contains {
            command.argument($0, is: "IF")
        }
    }

    private static func spec(
        _ name: String, arity: Int, _ access: CommandAccess, isBarrier: Bool = false,
        syntax: String,
        summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: .rangekeeper, access: access, keyPosition: 1,
            isBarrier: isBarrier, syntax: syntax, summary: summary)
    }

    private static func usage(_ text: String) -> DatabaseError {
        DatabaseError(.invalidRequest, "syntax error; usage: \(text)")
    }

    private static func sequencer(_ command: ParsedCommand, _ position: Int) throws(DatabaseError)
        -> Sequencer
    {
        if let sequencer = Sequencer(command.text(position)) { return sequencer }
        throw DatabaseError(
            .invalidRequest,
            "invalid sequencer: use one returned by KV.PUT or KV.GET (time-counter-node in hexadecimal)"
        )
    }

    private static func context(_ command: ParsedCommand, _ position: Int) throws(DatabaseError)
        -> ReadContext
    {
        let bytes = KeyCursor.key(of: command[position])
        if let context = bytes?.withUnsafeBytes({ ReadContext($0) }) { return context }
        throw DatabaseError(
            .invalidRequest, "invalid context: use the one that KV.GET returns after the values")
    }
}

extension DatabaseError {
    public static let contextNotSupported = DatabaseError(
        .invalidRequest, "CONTEXT applies only to tables created with CONFLICTS KEEP")

    /// The error for a failed condition. `found` is the record's sequencer, or zero if there is no record.
    public static func conditionFailed(found: Sequencer) -> DatabaseError {
        DatabaseError(
            .conditionFailed,
            found == .zero ? "there is no record" : "the record has sequencer \(found)")
    }
}

extension ScanRange {
    /// Parses the options of KV.LIST.
    fileprivate init(_ command: ParsedCommand) throws(DatabaseError) {
        func invalid(_ message: String) -> DatabaseError { DatabaseError(.invalidRequest, message) }
        self.init()
        var cursor: Bytes?
        var index = 2
        while index < command.count {
            if command.argument(index, is: "QUORUM") {
                isQuorum = true
                index += 1
                continue
            }
            guard index + 1 < command.count else { throw .syntax }
            if command.argument(index, is: "FROM") {
                from = command.bytes(index + 1)
            } else if command.argument(index, is: "TO") {
                to = command.bytes(index + 1)
            } else if command.argument(index, is: "LIMIT") {
                guard let given = command.integer(index + 1),
                    (1...Int64(Limits.listPageMax)).contains(given)
                else { throw invalid("LIMIT must be a number from 1 to \(Limits.listPageMax)") }
                limit = Int(given)
            } else if command.argument(index, is: "CURSOR") {
                if command[index + 1].count > 0 {
                    guard let key = KeyCursor.key(of: command[index + 1]) else {
                        throw invalid("invalid cursor: use the one returned with the previous page")
                    }
                    cursor = key
                }
            } else {
                throw invalid(
                    "syntax error; usage: KV.LIST table [FROM key] [TO key] [LIMIT n] [CURSOR c] [QUORUM]"
                )
            }
            index += 2
        }
        // A cursor may come from another listing, so it can only narrow the range.
        if let cursor, compareBytes(cursor, from) >= 0 { (from, isFromExclusive) = (cursor, true) }
        guard max(from.count, to?.count ?? 0) <= Limits.keyBytesMax else {
            throw DatabaseError(
                .tooLarge, "key too large: at most \(Limits.keyBytesMax) bytes are allowed")
        }
    }
}
