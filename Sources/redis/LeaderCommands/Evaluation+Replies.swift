// Replies that several commands share. The writers that a command may call repeatedly enforce the reply size limit.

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

    /// Throws if `count` elements are too many for one reply. A command that collects its elements before writing them
    /// calls this first, to avoid reading them in vain.
    static func checkReply(elements count: Int) throws(DatabaseError) {
        // The number of empty bulk strings, of 6 bytes each, that fit into `Limits.programBytesMax`.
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

    /// Writes an array reply of the first `count` of `elements`.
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
