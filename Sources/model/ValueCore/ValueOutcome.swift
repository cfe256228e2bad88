// What an update did, and what is answered.

import KVBase

public struct ValueOutcome: Hashable, Sendable {
    public enum Effect: Hashable, Sendable {
        case unchanged
        /// There may have been nothing.
        case removed
        case put(NewValue)
    }

    public var effect = Effect.unchanged
    public var answer: ValueAnswer
    /// To the updates of fields of a hash, in their order.
    public var fields: [ValueAnswer] = []

    init(_ answer: ValueAnswer) { self.answer = answer }

    /// Of a name that becomes that of a table.
    public static func claimed(by table: TableID) -> ValueOutcome {
        var id = ByteWriter()
        id.write(table)
        var outcome = ValueOutcome(ValueAnswer(existed: false))
        outcome.effect = .put(NewValue(kind: .table, content: id.take()))
        return outcome
    }
}

public struct ValueAnswer: Hashable, Sendable {
    /// There was a value. Means nothing when it was not looked at.
    public var existed: Bool
    /// The options held.
    public var isMet = true
    /// The value went, since the new deadline is not to come.
    public var isOver = false
    /// Of fields: their hash has outgrown its record, and could be a table.
    public var isLarge = false
    /// The value before, when asked for; the sum of numbers, as text; the new length, as text.
    public var value: Bytes?

    public init(existed: Bool) { self.existed = existed }

    /// HEXPIRE and its like. Of a name: 1 for 1 and 2, else 0.
    public var expireReply: Int { !existed ? -2 : !isMet ? 0 : isOver ? 2 : 1 }
    /// HPERSIST, with `ifWithDeadline`. Of a name: 1 for 1, else 0.
    public var persistReply: Int { !existed ? -2 : isMet ? 1 : -1 }

    // MARK: Coding

    private static let existedFlag: UInt8 = 1
    private static let unmetFlag: UInt8 = 2
    private static let overFlag: UInt8 = 4
    private static let largeFlag: UInt8 = 8

    public func encode(into writer: inout ByteWriter) {
        writer.write(
            (existed ? Self.existedFlag : 0) | (isMet ? 0 : Self.unmetFlag)
                | (isOver ? Self.overFlag : 0) | (isLarge ? Self.largeFlag : 0))
        writer.write(value)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let value: UnsafeRawBufferPointer?
        (self, value) = try Self.read(&reader)
        self.value = value.map { Bytes($0) }
    }

    /// Reads an answer whose value stays where it lies, and is not in the answer.
    public static func read(
        _ reader: inout ByteReader
    ) throws(DatabaseError) -> (answer: ValueAnswer, value: UnsafeRawBufferPointer?) {
        let flags = try reader.readUInt8()
        guard flags < 16 else {
            throw DatabaseError(.malformed, "protocol error: invalid response flags \(flags)")
        }
        var answer = ValueAnswer(existed: flags & Self.existedFlag != 0)
        answer.isMet = flags & Self.unmetFlag == 0
        answer.isOver = flags & Self.overFlag != 0
        answer.isLarge = flags & Self.largeFlag != 0
        return (answer, try reader.readBool() ? try reader.readSlice() : nil)
    }
}
