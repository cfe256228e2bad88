// Replies to a `ScanRequest` from the fields of a hash.

import CollectionCore
import KVBase
import RedisCommands
import ValueCore

struct HashScan {
    private static let needsParts = DatabaseError(
        .tooLarge, "the hash is too large to scan at once")

    /// The most fields returned in one reply when the router can read the hash in parts instead. A larger hash would
    /// probably exceed the reply limit after it had been read in vain.
    private static let atomicFieldsMax = 100_000

    private let request: ScanRequest
    private let evaluation: Evaluation

    init(_ request: ScanRequest, into evaluation: Evaluation) {
        self.request = request
        self.evaluation = evaluation
    }

    private var isDivisible: Bool { evaluation.isDivisible && evaluation.largeHashes == .versioned }

    /// Writes the reply from all `fields` of an inline hash.
    func write(_ fields: [InlineHash.Field]) throws(DatabaseError) {
        guard case .sample(let wanted, _) = request.selection else {
            request.writeReply(fields: fields, sequencer: .zero, into: &evaluation.reply) { _ in []
            }
            return try evaluation.checkReplySize()
        }
        let draw = try DrawCount(wanted, among: fields.count)
        request.reply.header(ScanSummary(count: draw.count), &evaluation.reply)
        var undrawn = fields
        for _ in 0..<draw.count {
            let index = Int(evaluation.store.nextRandom() % UInt64(undrawn.count))
            let field = undrawn[index]
            if !draw.repeats {
                undrawn.swapAt(index, undrawn.count - 1)
                undrawn.removeLast()
            }
            try evaluation.store.checkTime()
            try write(name: field.name, value: field.value.content)
        }
    }

    /// Writes the reply from a paged hash. Returns false, and writes nothing, for a `.matching` or `.range` selection,
    /// which needs the fields in name order.
    func write(_ hash: PagedHash) throws(DatabaseError) -> Bool {
        switch request.selection {
        case .matching, .range: return false
        case .count: request.reply.header(ScanSummary(count: try hash.count()), &evaluation.reply)
        case .all:
            if isDivisible, try hash.count() > Self.atomicFieldsMax { throw Self.needsParts }
            try Evaluation.checkReply(elements: hash.count())
            try write(sorting: hash.fields().all())
        // Only routers can make cursors that keep the order of a table's scan.
        case .page where isDivisible: throw Self.needsParts
        case .page(let cursor, let options):
            let page = try hash.scan(from: cursor, count: options.count)
            try write(
                sorting: page.elements.filter { options.matches(Bytes($0.name)) },
                cursor: page.cursor)
        case .sample(let wanted, _):
            let draw = try DrawCount(wanted, among: hash.count())
            request.reply.header(ScanSummary(count: draw.count), &evaluation.reply)
            let fields = hash.draws(repeats: draw.repeats)
            for _ in 0..<draw.count {
                if let field = try fields.next() { try write(field) }
            }
        }
        return true
    }

    private func write(sorting fields: [HashField], cursor: UInt64 = 0) throws(DatabaseError) {
        request.reply.header(ScanSummary(count: fields.count, cursor: cursor), &evaluation.reply)
        for field in fields.sorted(by: { $0.name.sorts(before: $1.name) }) { try write(field) }
    }

    private func write(_ field: HashField) throws(DatabaseError) {
        field.name.withUnsafeBytes { name in
            field.value.withUnsafeBytes {
                request.reply.entry((name, $0, .zero), &evaluation.reply)
            }
        }
        try evaluation.checkReplySize()
    }

    private func write(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        request.reply.entry((name, value, .zero), &evaluation.reply)
        try evaluation.checkReplySize()
    }
}
