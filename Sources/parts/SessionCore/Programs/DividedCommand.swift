// A command on a hash of database 0 that is too large for one evaluation, and runs in parts as it would on a table.

import KVBase
import RESP
import RedisCommands
import RouterCore
import ShardCore

/// Call `next`, send the part that it returns, and pass the RESP2 reply to `receive`.
struct DividedCommand {
    enum Step {
        case send([Bytes])
        case reply((inout RESPWriter) -> Void)
    }

    private enum Kind {
        /// HSET, HMSET, HDEL or HMGET. `stride`: the arguments of one field.
        case fields(stride: Int)
        case all(ScanReply)
        case page(ScanPage, ScanOptions, ScanReply)
    }

    /// Each field may change a page in both trees, and its branch.
    private static let partFieldsMax = 500
    private static let partBytesMax = 256 << 10

    private var kind: Kind
    /// The name of the command, and the key.
    private let head: [Bytes]
    private var unsent: ArraySlice<Bytes> = []
    /// The replies to the parts so far, combined.
    private var combined: RESPReply?
    private var records: [ListedRecord] = []
    private var hasMore = true
    private var byteCount = 0

    /// Nil if the command has no parts.
    init?(_ command: ParsedCommand, _ id: CommandID, cursors: CursorTable) throws(DatabaseError) {
        guard id.traits.target == .fields, case .store(let operation) = id.definition.body else {
            return nil
        }
        head = [command.bytes(0), command.bytes(1)]
        switch operation {
        case .put(ifAbsent: false, _) where command.count > 4: kind = .fields(stride: 2)
        case .delete where command.count > 3: kind = .fields(stride: 1)
        case .get(_, let parse) where try parse(command).positions == 2..<command.count:
            guard command.count > 3 else { return nil }
            kind = .fields(stride: 1)
        case .scan(let parse):
            let request = try parse(command)
            switch request.selection {
            case .all: kind = .all(request.reply)
            case .page(let cursor, let options):
                let page = ScanPage(
                    table: command.bytes(1), cursor: cursor, count: options.count, cursors: cursors)
                guard let page else { throw .invalidCursor }
                kind = .page(page, options, request.reply)
            default: return nil
            }
        default: return nil
        }
        if case .fields = kind { unsent = (2..<command.count).map(command.bytes)[...] }
    }

    mutating func next(_ cursors: inout CursorTable) -> Step {
        if case .error(let line) = combined {
            return .reply { writer in
                Bytes("-\(line)\r\n".utf8).withUnsafeBytes { writer.append(encoded: $0) }
            }
        }
        switch kind {
        case .fields(let stride):
            guard unsent.isEmpty else { return .send(head + unsent.prefix(partCount(stride))) }
            return .reply { [combined] in Self.write(combined ?? .null, into: &$0) }
        case .all(let format):
            guard hasMore else { return .reply { [records] in format.write(records, into: &$0) } }
            return .send(
                RecordCommands.listPage(
                    of: head[1], from: records.last?.key ?? [], isExclusive: !records.isEmpty,
                    limit: .max))
        case .page(var page, let options, let format):
            defer { kind = .page(page, options, format) }
            switch page.next(&cursors) {
            case .ask(let query):
                return .send(
                    RecordCommands.listPage(
                        of: head[1], from: query.from, isExclusive: query.isFromExclusive,
                        limit: query.limit))
            case .answer(let records, let cursor):
                return .reply { writer in
                    format.write(
                        records.filter { options.matches($0.key) }, cursor: cursor, into: &writer)
                }
            }
        }
    }

    mutating func receive(_ reply: RESPReply) throws(DatabaseError) {
        guard !reply.isError else {
            combined = reply
            return
        }
        switch kind {
        case .fields(let stride):
            unsent.removeFirst(partCount(stride))
            switch (combined.take(), reply) {
            case (.integer(let sum)?, .integer(let count)): combined = .integer(sum + count)
            case (.array(let values)?, .array(let more)): combined = .array(values + more)
            default: combined = reply
            }
            byteCount += reply.elements?.reduce(0) { $0 + ($1.bytes?.count ?? 0) } ?? 0
            guard byteCount <= ReplyLimits.bytesMax else { throw .valuesTooLarge }
        case .all:
            let page = try Self.page(in: reply)
            records += page.records
            (hasMore, byteCount) = (page.hasMore, byteCount + page.records.byteCount)
            guard records.count <= ReplyLimits.recordsMax, byteCount <= ReplyLimits.bytesMax else {
                throw .recordsTooLarge
            }
        case .page(var page, let options, let format):
            let found = try Self.page(in: reply)
            page.receive(found.records, hasMore: found.hasMore)
            kind = .page(page, options, format)
        }
    }

    /// The arguments of the next part.
    private func partCount(_ stride: Int) -> Int {
        var (count, bytes) = (0, 0)
        while count < min(unsent.count, stride * Self.partFieldsMax), bytes < Self.partBytesMax {
            bytes += unsent.dropFirst(count).prefix(stride).reduce(0) { $0 + $1.count }
            count += stride
        }
        return min(count, unsent.count)
    }

    /// Decodes the reply to KV.LIST.
    private static func page(in reply: RESPReply) throws(DatabaseError) -> (
        records: [ListedRecord], hasMore: Bool
    ) {
        guard let parts = reply.elements, parts.count == 2, let words = parts[1].elements,
            words.count.isMultiple(of: 3)
        else { throw DatabaseError(.malformed, "protocol error: invalid page of a hash") }
        let records = Swift.stride(from: 0, to: words.count, by: 3).map {
            ListedRecord(
                key: words[$0].bytes ?? [], value: words[$0 + 1].bytes ?? [], sequencer: .zero)
        }
        return (records, parts[0] != .null)
    }

    private static func write(_ reply: RESPReply, into writer: inout RESPWriter) {
        switch reply {
        case .simple: writer.ok()
        case .integer(let number): writer.integer(number)
        case .bulk(let bytes): writer.bulk(bytes)
        case .array(let elements):
            writer.array(count: elements.count)
            for element in elements { write(element, into: &writer) }
        default: writer.null()
        }
    }
}
