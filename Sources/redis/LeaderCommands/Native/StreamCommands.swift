// Commands on one stream.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum StreamCommands {
    private static let stream = CommandFamily(.stream)
    private static let trimForm = "MAXLEN|MINID [=|~] threshold [LIMIT count]"

    static let all: [LeaderCommand] = [
        stream.command(
            "xadd", -5, .writes, "key [NOMKSTREAM] [\(trimForm)] id field value [field value ...]",
            "append an entry to a stream; returns its ID, which * generates", run: add),
        stream.command(
            "xlen", 2, .reads, "key", "return the number of entries of a stream", run: count),
        stream.command(
            "xrange", -4, .reads, "key start end [COUNT count]",
            "return the entries in a range of IDs", run: range(isReversed: false)),
        stream.command(
            "xrevrange", -4, .reads, "key end start [COUNT count]", "like XRANGE, in reverse order",
            run: range(isReversed: true)),
        stream.command(
            "xdel", -3, .writes, "key id [id ...]", "delete entries; returns how many existed",
            run: delete),
        stream.command(
            "xtrim", -4, .writes, "key \(trimForm)",
            "delete the oldest entries; returns their number", run: trim),
        stream.command(
            "xsetid", -3, .writes, "key id [ENTRIESADDED count] [MAXDELETEDID id]",
            "set the last ID of a stream", run: setID),
    ]

    static func write(
        _ range: Range<Int>, of stream: StoredStream, reversed: Bool = false,
        into evaluation: Evaluation
    ) throws(DatabaseError) {
        evaluation.reply.array(count: range.count)
        let entries = stream.entries(range, reversed: reversed)
        while let entry = try entries.next() { try write(entry, into: evaluation) }
    }

    static func write(_ entry: StreamEntry, into evaluation: Evaluation) throws(DatabaseError) {
        evaluation.reply.array(count: 2)
        evaluation.reply.bulk(entry.id.text)
        try evaluation.write(array: entry.items)
    }

    private static func add(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let options = try StreamOptions(command, adds: true)
        guard let (newID, position) = options.id, command.count - position >= 3,
            (command.count - position) % 2 == 1
        else { throw .wrongArity("xadd") }
        if case .exact(.min) = newID {
            throw .invalid("The ID specified in XADD must be greater than 0-0")
        }
        var stream = try StoredStream(command.bytes(1), in: evaluation.store)
        guard stream.exists || options.createsStream else { return evaluation.reply.null() }
        let id = try newID.resolved(after: stream.history.lastID, at: evaluation.store.now)
        try stream.append((position + 1..<command.count).map(command.slice), as: id)
        try options.trim(stream)
        try stream.save()
        evaluation.reply.bulk(id.text)
    }

    private static func count(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        evaluation.write(try StoredStream(command.bytes(1), in: evaluation.store).count)
    }

    private static func range(isReversed: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let first = try StreamID(bound: command.slice(isReversed ? 3 : 2), isUpper: false)
            let last = try StreamID(bound: command.slice(isReversed ? 2 : 3), isUpper: true)
            var limit = Int.max
            for index in stride(from: 4, to: command.count, by: 2) {
                guard index + 1 < command.count, command.argument(index, is: "COUNT") else {
                    throw .syntax
                }
                limit = try command.int(index + 1)
            }
            let stream = try StoredStream(command.bytes(1), in: evaluation.store)
            guard stream.exists else { return evaluation.reply.array(count: 0) }
            guard limit > 0 else { return evaluation.reply.nullArray() }
            let start = try stream.count(below: first)
            let end = max(start, try stream.count(below: last, orEqual: true))
            try write(
                (start..<end).end(limit, atStart: !isReversed), of: stream, reversed: isReversed,
                into: evaluation)
        }
    }

    private static func delete(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        var stream = try StoredStream(command.bytes(1), in: evaluation.store)
        guard stream.exists else { return evaluation.write(0) }
        let ids = try (2..<command.count).map { (position) throws(DatabaseError) in
            try StreamID(command.slice(position))
        }
        var removed = 0
        for id in ids where try stream.remove(id) { removed += 1 }
        try stream.save()
        evaluation.write(removed)
    }

    private static func trim(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let options = try StreamOptions(command, adds: false)
        let stream = try StoredStream(command.bytes(1), in: evaluation.store)
        evaluation.write(try options.trim(stream))
        try stream.save()
    }

    private static func setID(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        func refuse(_ reason: String) -> DatabaseError {
            .invalid("The ID specified in XSETID is smaller than \(reason)")
        }
        let id = try StreamID(command.slice(2))
        var added: Int?
        var deleted = StreamID.min
        for index in stride(from: 3, to: command.count, by: 2) {
            guard index + 1 < command.count else { throw .syntax }
            if command.argument(index, is: "ENTRIESADDED") {
                added = try command.int(index + 1)
                guard added ?? 0 >= 0 else { throw .invalid("entries_added must be positive") }
            } else if command.argument(index, is: "MAXDELETEDID") {
                deleted = try StreamID(command.slice(index + 1))
                guard id >= deleted else { throw refuse("the provided max_deleted_entry_id") }
            } else {
                throw .syntax
            }
        }
        var stream = try StoredStream(command.bytes(1), in: evaluation.store)
        guard stream.exists else { throw .noSuchKey }
        guard id >= stream.history.greatestDeletedID else {
            throw refuse("current max_deleted_entry_id")
        }
        guard try stream.count(below: id, orEqual: true) == stream.count else {
            throw refuse("the target stream top item")
        }
        if let added {
            guard added >= stream.count else {
                throw .invalid(
                    "The entries_added specified in XSETID is smaller than the target stream length"
                )
            }
            stream.history.entriesAdded = UInt64(added)
        }
        stream.history.lastID = id
        if deleted != .min { stream.history.greatestDeletedID = deleted }
        try stream.save()
        evaluation.reply.ok()
    }
}
