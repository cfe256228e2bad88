// A command on a hash of database 0 that is too large for one evaluation, and runs in parts as it would on a table.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import RouterCore
import ShardCore

/// Call `next`, run the commands that it returns atomically, and pass their RESP2 replies to `receive`.
struct DividedCommand {
    enum Step {
        case send([[Bytes]])
        case reply(Bytes)
    }

    private enum Kind {
        /// HSET, HMSET or HDEL. `stride`: the arguments of one field.
        case write(stride: Int)
        /// HMGET.
        case read
        case all(ScanReply)
        case page(RouterCore.ScanPage, ScanOptions, ScanReply)
    }

    private static let partBytesMax = 256 << 10
    private static let wasReplaced = DatabaseError(
        .overloaded, "the hash was deleted or replaced while it was read in parts; try again")

    private var kind: Kind
    private let name: Bytes
    private let key: Bytes
    private var unsent: ArraySlice<Bytes> = []
    /// Each field may change a page in both trees, and its branch.
    private var partFieldsMax = 500
    /// Where KV.LIST continues, and how many records it is asked for.
    private var cursor: Bytes?
    private var limit = Limits.listPageMax
    /// The entries of the reply so far.
    private var body: RESPWriter
    /// Entries, or the sum of the writes' replies.
    private var count = 0
    private var contentBytes = 0
    private var identity: RESPReply?
    private var finalReply: Bytes?

    var bufferedBytes: Int { body.count }

    /// Nil if the command has no parts.
    init?(_ command: ParsedCommand, _ id: CommandID, version: RESPVersion, cursors: CursorTable)
        throws(DatabaseError)
    {
        guard id.traits.target == .fields, case .store(let operation) = id.definition.body else {
            return nil
        }
        (name, key, body) = (command.bytes(0), command.bytes(1), RESPWriter(version: version))
        switch operation {
        case .put(ifAbsent: false, let parse):
            // Before the first part is written.
            for field in try parse(command).positions {
                try CollectionLimits.check(member: command[field].count)
                try CollectionLimits.check(element: command[field].count + command[field + 1].count)
            }
            kind = .write(stride: 2)
        case .delete: kind = .write(stride: 1)
        case .get(_, let parse):
            guard command.count > 3, try parse(command).positions == 2..<command.count else {
                return nil
            }
            kind = .read
        case .scan(let parse):
            let request = try parse(command)
            switch request.selection {
            case .all: kind = .all(request.reply)
            case .page(let cursor, let options):
                let page = RouterCore.ScanPage(
                    table: command.bytes(1), cursor: cursor, count: options.count, cursors: cursors)
                guard let page else { throw .invalidCursor }
                kind = .page(page, options, request.reply)
            default: return nil
            }
            return
        default: return nil
        }
        unsent = (2..<command.count).map(command.bytes)[...]
    }

    /// The last part has exceeded a limit. False if it cannot be smaller.
    mutating func shrinkParts() -> Bool {
        guard !unsent.isEmpty, partFieldsMax > 1 else { return false }
        partFieldsMax = max(1, partFieldsMax / 8)
        return true
    }

    mutating func next(_ cursors: inout CursorTable) -> Step {
        if let finalReply { return .reply(finalReply) }
        let identify = [Bytes(LeaderCommands.hashIdentity.utf8), key]
        switch kind {
        case .write: return .send([[name, key] + unsent.prefix(partCount)])
        case .read: return .send([[name, key] + unsent.prefix(partCount), identify])
        case .all: return .send([list(from: []), identify])
        case .page where cursor != nil: return .send([list(from: [])])
        case .page(var page, let options, let format):
            defer { kind = .page(page, options, format) }
            switch page.next(&cursors) {
            case .ask(let query):
                if query.isFromExclusive { cursor = RecordCommands.cursor(after: query.from) }
                limit = min(query.limit, Limits.listPageMax)
                return .send([list(from: query.from)])
            case .answer(let records, let cursor):
                format.write(
                    records.filter { options.matches($0.key) }, cursor: cursor, into: &body)
                return .reply(body.take())
            }
        }
    }

    mutating func receive(_ replies: [Bytes]) throws(DatabaseError) {
        let reply = try RESPReply(parsing: replies.first ?? [])
        if replies.count > 1 {
            let found = try RESPReply(parsing: replies[1])
            guard found == identity ?? found else { throw Self.wasReplaced }
            identity = found
        }
        if case .error = reply {
            if !reply.isError(.tooLarge) || !shrinkParts() { finalReply = replies[0] }
            return
        }
        switch kind {
        case .write:
            unsent.removeFirst(partCount)
            guard case .integer(let added) = reply else {
                if unsent.isEmpty { finalReply = replies[0] }
                return
            }
            count += Int(added)
            if unsent.isEmpty { finish { [count] in $0.integer(Int64(count)) } }
        case .read:
            unsent.removeFirst(partCount)
            for value in reply.elements ?? [] {
                if let bytes = value.bytes { body.bulk(bytes) } else { body.null() }
                (count, contentBytes) = (count + 1, contentBytes + (value.bytes?.count ?? 0))
            }
            guard contentBytes <= ReplyLimits.bytesMax else { throw .valuesTooLarge }
            if unsent.isEmpty { finish { [count] in $0.array(count: count) } }
        case .all(let format):
            let records = try takePage(reply)
            for record in records { format.write(entry: record, into: &body) }
            (count, contentBytes) = (count + records.count, contentBytes + records.byteCount)
            guard count <= ReplyLimits.recordsMax, contentBytes <= ReplyLimits.bytesMax else {
                throw .recordsTooLarge
            }
            if cursor == nil { finish { [count] in format.header(ScanSummary(count: count), &$0) } }
        case .page(var page, let options, let format):
            let records = try takePage(reply)
            // Only expired fields so far.
            if records.isEmpty, cursor != nil { return }
            page.receive(records, hasMore: cursor.take() != nil)
            kind = .page(page, options, format)
        }
    }

    private mutating func finish(header: (inout RESPWriter) -> Void) {
        var writer = RESPWriter(version: body.version)
        header(&writer)
        body.take().withUnsafeBytes { writer.append(encoded: $0) }
        finalReply = writer.take()
    }

    /// The arguments of the next part.
    private var partCount: Int {
        let stride = if case .write(let stride) = kind { stride } else { 1 }
        var (count, bytes) = (0, 0)
        while count < min(unsent.count, stride * partFieldsMax), bytes < Self.partBytesMax {
            bytes += unsent.dropFirst(count).prefix(stride).reduce(0) { $0 + $1.count }
            count += stride
        }
        return count
    }

    /// `start` applies while there is no cursor.
    private func list(from start: Bytes) -> [Bytes] {
        let position = cursor.map { [Bytes("CURSOR".utf8), $0] } ?? [Bytes("FROM".utf8), start]
        return [Bytes("KV.LIST".utf8), key, Bytes("LIMIT".utf8), Bytes("\(limit)".utf8)] + position
    }

    /// Decodes the reply to KV.LIST, and keeps its cursor.
    private mutating func takePage(_ reply: RESPReply) throws(DatabaseError) -> [ListedRecord] {
        guard let parts = reply.elements, parts.count == 2, let words = parts[1].elements,
            words.count.isMultiple(of: 3)
        else { throw DatabaseError(.malformed, "protocol error: invalid page of a hash") }
        cursor = parts[0].bytes
        return stride(from: 0, to: words.count, by: 3).map {
            ListedRecord(
                key: words[$0].bytes ?? [], value: words[$0 + 1].bytes ?? [], sequencer: .zero)
        }
    }
}
