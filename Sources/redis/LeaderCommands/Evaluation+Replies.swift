// Replies that several commands share. Those that can repeat enforce the limit of a reply.

import CollectionCore
import KVBase
import RESP

extension Evaluation {
    func checkReplySize() throws(DatabaseError) {
        guard reply.count > Limits.programBytesMax else { return }
        guard repliesToScript || reply.count <= replyBytesMax else {
            throw .replyTooLarge(limit: replyBytesMax)
        }
        try store.reserve(reply.count - exchange(&reservedReplyBytes, with: reply.count))
    }

    /// Throws if a reply that gathers its elements first would have too many, before they are read.
    static func checkReply(elements count: Int) throws(DatabaseError) {
        // As many of the shortest bulk strings as fit a frame.
        let countMax = Limits.programBytesMax / 6
        guard count <= countMax else {
            throw DatabaseError(
                .tooLarge,
                "reply too large: more than \(countMax) elements; read the value in parts")
        }
    }

    func write(_ integer: Int) { reply.integer(Int64(integer)) }

    func write(_ isTrue: Bool) { reply.integer(isTrue ? 1 : 0) }

    /// Writes a bulk string, or a null for nil.
    func write(_ bytes: ByteSlice?) throws(DatabaseError) {
        guard let bytes else { return reply.null() }
        bytes.withUnsafeBytes { reply.bulk($0) }
        try checkReplySize()
    }

    func write(_ score: Score?) {
        guard let score else { return reply.null() }
        guard reply.version == .three else { return reply.bulk(score.text) }
        var line = ",\(score.text)\r\n"
        line.withUTF8 { reply.append(encoded: UnsafeRawBufferPointer($0)) }
    }

    func write(array elements: [ByteSlice]) throws(DatabaseError) {
        reply.array(count: elements.count)
        for element in elements { try write(element) }
    }

    /// An array of the first `count` elements.
    func write(_ count: Int, of elements: Elements<ByteSlice>) throws(DatabaseError) {
        reply.array(count: count)
        for _ in 0..<count { try write(elements.next()) }
    }

    /// Writes an array of the first `count` members, optionally with their scores. Only RESP3 nests the pairs.
    func write(_ count: Int, of elements: Elements<ScoredMember>, withScores: Bool)
        throws(DatabaseError)
    {
        writeHeader(members: count, withScores: withScores)
        for _ in 0..<count {
            if let element = try elements.next() { try write(element, withScore: withScores) }
        }
    }

    func writeHeader(members count: Int, withScores: Bool) {
        reply.array(count: withScores && reply.version == .two ? 2 * count : count)
    }

    /// Writes one member, optionally with its score, into the array that `writeHeader(members:withScores:)` began.
    func write(_ element: ScoredMember, withScore: Bool) throws(DatabaseError) {
        if withScore, reply.version == .three { reply.array(count: 2) }
        try write(element.member)
        if withScore { write(element.score) }
    }

    /// Makes a blocking pop that found nothing wait for a write to the keys at these positions.
    func block(on keys: Range<Int>, of command: ParsedCommand) {
        wait = Wait(keys: keys.map(command.bytes), consumes: true)
        reply.nullArray()
    }
}

extension DatabaseError {
    static func replyTooLarge(limit: Int) -> DatabaseError {
        DatabaseError(
            .tooLarge, "reply too large: more than \(limit) bytes; read the value in parts")
    }

    static let messagesTooLarge = DatabaseError(
        .tooLarge,
        "published messages too large: at most \(Limits.programBytesMax >> 20) MiB together with the"
            + " replies, or \(ReplyTransfer.messageBytesMax >> 20) MiB beside larger replies; nothing"
            + " was applied")
}
