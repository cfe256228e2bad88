// The effect of an update, and its response.

import KVBase

public struct ValueOutcome: Hashable, Sendable {
    public enum Effect: Hashable, Sendable {
        case unchanged
        /// The value is removed, if there was one.
        case removed
        case put(NewValue)
    }

    public var effect = Effect.unchanged
    public var response: ValueResponse
    /// The responses to the individual updates of hash fields, in the order in which the updates were given.
    public var fields: [ValueResponse] = []

    init(_ response: ValueResponse) { self.response = response }

    public static func claimed(by table: TableID) -> ValueOutcome {
        var id = ByteWriter()
        id.write(table)
        var outcome = ValueOutcome(ValueResponse(existed: false))
        outcome.effect = .put(NewValue(kind: .table, content: id.take()))
        return outcome
    }
}

public struct ValueResponse: Hashable, Sendable {
    /// Whether the key or field had a value before the update. It is meaningless if the update did not read the record.
    public var existed: Bool
    /// Whether the update's conditions held.
    public var isMet = true
    /// Whether the value was removed because its new expiry time is in the past.
    public var isExpired = false
    /// For field updates, whether the hash has outgrown its record and could become a table.
    public var isLarge = false
    /// The update's result: the new value after an increment, or the new length after an append or overwrite, as
    /// decimal text. Otherwise the previous value, if it was requested and existed.
    public var value: Bytes?

    public init(existed: Bool) { self.existed = existed }

    /// The reply of HEXPIRE and related commands: -2 if there was no value, 0 if a condition failed, 2 if the new time
    /// has passed and the value was removed, and otherwise 1. For a key instead of a field, callers map 1 and 2 to 1,
    /// and the rest to 0.
    public var expireReply: Int { !existed ? -2 : !isMet ? 0 : isExpired ? 2 : 1 }
    /// The reply of HPERSIST, for an update with the option `ifWithDeadline`: -2 if there was no value, -1 if it had no
    /// expiry time, and 1 if its expiry time was removed. For a key instead of a field, callers map anything but 1 to
    /// 0.
    public var persistReply: Int { !existed ? -2 : isMet ? 1 : -1 }

    // MARK: Coding

    private static let existedFlag: UInt8 = 1
    private static let unmetFlag: UInt8 = 2
    private static let expiredFlag: UInt8 = 4
    private static let largeFlag: UInt8 = 8

    public func encode(into writer: inout ByteWriter) {
        writer.write(
            (existed ? Self.existedFlag : 0) | (isMet ? 0 : Self.unmetFlag)
                | (isExpired ? Self.expiredFlag : 0) | (isLarge ? Self.largeFlag : 0))
        writer.write(value)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let value: UnsafeRawBufferPointer?
        (self, value) = try Self.read(&reader)
        self.value = value.map { Bytes($0) }
    }

    /// Reads a response, and returns its value separately, without copying it.
    public static func read(
        _ reader: inout ByteReader
    ) throws(DatabaseError) -> (answer: ValueResponse, value: UnsafeRawBufferPointer?) {
        let flags = try reader.readUInt8()
        guard flags < 16 else {
            throw DatabaseError(.malformed, "protocol error: invalid response flags \(flags)")
        }
        var response = ValueResponse(existed: flags & Self.existedFlag != 0)
        response.isMet = flags & Self.unmetFlag == 0
        response.isExpired = flags & Self.expiredFlag != 0
        response.isLarge = flags & Self.largeFlag != 0
        return (response, try reader.readBool() ? try reader.readSlice() : nil)
    }
}
