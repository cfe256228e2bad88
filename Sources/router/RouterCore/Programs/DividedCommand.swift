import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// A hash command in database 0 that is too large for one program, and so runs in parts, as it would on a table. Call
/// `next`, run its commands atomically, and pass their RESP2 replies to `receive`.
struct DividedCommand {
    enum Step {
        case send([[Bytes]])
        case reply(Bytes)
    }

    private enum Kind {
        /// A command that names fields, such as HSET or HMGET. If `isRead`, the command fails when the hash is deleted
        /// or replaced between its parts.
        case fields(FieldList, ReplyFormat, isRead: Bool)
        /// HRANDFIELD, which draws its random fields from the first fields of the hash, as it does on a table.
        case sample(FieldSample, ScanReply)
        case all(ScanReply)
        case page(ScanPage, ScanOptions, ScanReply)
    }

    private static let wasReplaced = DatabaseError(
        .overloaded, "the hash was deleted or replaced while it was read in parts; try again")

    private static let notApplied = DatabaseError(.overloaded, "not applied to this field")

    private var kind: Kind
    /// Whether the command is HGETDEL or HGETEX, whose reply may have the only copy of the values that it has removed.
    private var takesValues = false
    private let key: Bytes
    /// The cursor at which the next internal KV.LIST command continues, if any. `limit` is the number of records that
    /// it asks for.
    private var cursor: Bytes?
    private var limit = Limits.listPageMax
    /// The encoded elements of the reply so far.
    private var body: RESPWriter
    /// The number of entries in the reply so far, or the sum of the counts that the writes have returned.
    private var count = 0
    private var contentBytes = 0
    private var identity: RESPReply?
    private var finalReply: Bytes?

    var bufferedBytes: Int {
        if case .sample(let sample, _) = kind { sample.bufferedBytes } else { body.count }
    }

    /// Prepares to run a hash command in parts. Returns nil if the command cannot be divided, and throws if its
    /// arguments are invalid.
    init?(
        _ command: ParsedCommand, _ id: CommandID, version: RESPVersion, router: Router,
        user: UserKey
    )
        throws(DatabaseError)
    {
        guard id.traits.target == .fields, case .store(let operation) = id.definition.body else {
            return nil
        }
        (key, body) = (command.bytes(1), RESPWriter(version: version))
        let list: FieldList
        switch operation {
        case .put(ifAbsent: false, let parse):
            list = FieldList(try parse(command).pairs, of: command, hasValues: true)
        case .delete(let parse): list = FieldList(try parse(command).positions, of: command)
        case .get(_, let parse):
            let positions = try parse(command).positions
            guard positions.count > 1 else { return nil }
            list = FieldList(positions, of: command)
        case .update(let update, let parse):
            takesValues = update == .getAndDelete || update == .getAndModify
            let request = try parse(command)
            // A condition on all fields holds only within one evaluation. Tables refuse it too.
            guard request.count > 1, request.condition.isEmpty else { return nil }
            list = FieldList(request.arguments, of: command, hasValues: request.hasValues)
        case .scan(let parse):
            let request = try parse(command)
            switch request.selection {
            case .all: kind = .all(request.reply)
            case .page(let cursor, let options):
                let page = ScanPage(
                    table: command.bytes(1), cursor: cursor, count: options.count,
                    cursors: router.cursors, user: user, formatVersion: router.formatVersion)
                guard let page else { throw .invalidCursor }
                kind = .page(page, options, request.reply)
            case .sample(let count, let hasValues):
                let sample = FieldSample(count, hasValues: hasValues, seed: router.generator.next())
                kind = .sample(sample, request.reply)
            default: return nil
            }
            return
        default: return nil
        }
        // Check all sizes before the first part is written.
        try list.checkSizes()
        kind = .fields(list, id.definition.reply, isRead: !id.spec.isWrite)
    }

    /// Reduces the number of fields per part, after a part has exceeded a limit. Returns false if the parts cannot be
    /// made smaller.
    mutating func shrinkParts() -> Bool {
        guard case .fields(var list, let format, let isRead) = kind, list.shrinkParts() else {
            return false
        }
        kind = .fields(list, format, isRead: isRead)
        return true
    }

    /// Returns the reply for an HGETDEL or HGETEX that failed midway: the values so far, the encoded `error` for each
    /// field of the current part, and TRYAGAIN for the remaining fields. Returns nil for other commands, or if no
    /// values have been received; the error alone is then the reply.
    func interruptedReply(error: Bytes) -> Bytes? {
        guard takesValues, count > 0, case .fields(let list, .each, _) = kind else { return nil }
        if let finalReply { return finalReply }
        var writer = RESPWriter(version: body.version)
        writer.array(count: count + list.fieldCount)
        body.bytes.withUnsafeBytes { writer.append(encoded: $0) }
        let failedCount = list.partFieldCount
        for _ in 0..<failedCount { error.withUnsafeBytes { writer.append(encoded: $0) } }
        for _ in failedCount..<list.fieldCount { writer.error(Self.notApplied) }
        return writer.take()
    }

    mutating func next(_ cursors: inout CursorTable) -> Step {
        if let finalReply { return .reply(finalReply) }
        let identify = [Bytes(LeaderCommands.hashIdentity.utf8), key]
        switch kind {
        case .fields(let list, _, let isRead):
            return .send(isRead ? [list.nextPart, identify] : [list.nextPart])
        case .all, .sample: return .send([list(from: []), identify])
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
            if !reply.isError(.tooLarge) || !shrinkParts() {
                finalReply = interruptedReply(error: replies[0]) ?? replies[0]
            }
            return
        }
        switch kind {
        case .fields(var list, let format, let isRead):
            list.removePart()
            kind = .fields(list, format, isRead: isRead)
            switch format {
            case .each:
                append(reply.elements ?? [])
                // A write still returns the values of this part, but changes no other fields.
                if contentBytes > ReplyLimits.bytesMax { throw .valuesTooLarge }
                if list.isEmpty { finish { [count] in $0.array(count: count) } }
            case .count:
                if case .integer(let number) = reply { count += Int(number) }
                if list.isEmpty { finish { [count] in $0.integer(Int64(count)) } }
            case .ok, .one, .parameterized: if list.isEmpty { finalReply = replies[0] }
            }
        case .sample(var sample, let format):
            let records = try takePage(reply)
            if let drawn = try sample.receive(records, hasMore: cursor != nil) {
                format.write(drawn, into: &body)
                finalReply = body.take()
            }
            kind = .sample(sample, format)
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

    /// Appends the elements of one part's reply to `body`. They are encoded again in the client's RESP version, because
    /// parts are answered in RESP2.
    private mutating func append(_ elements: [RESPReply]) {
        for element in elements {
            switch element {
            case .integer(let number): body.integer(number)
            case .bulk(let bytes):
                body.bulk(bytes)
                contentBytes += bytes.count
            default: body.null()
            }
        }
        count += elements.count
    }

    /// Returns the KV.LIST command for the next page, which begins at `start` unless there is a cursor.
    private func list(from start: Bytes) -> [Bytes] {
        let position = cursor.map { [Bytes("CURSOR".utf8), $0] } ?? [Bytes("FROM".utf8), start]
        return [Bytes("KV.LIST".utf8), key, Bytes("LIMIT".utf8), Bytes("\(limit)".utf8)] + position
    }

    /// Returns the records in a reply to KV.LIST, and stores the reply's cursor for the next page in `cursor`.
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
