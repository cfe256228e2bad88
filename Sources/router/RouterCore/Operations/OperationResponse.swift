import KVBase
import RedisCommands
import ShardCore
import ValueCore
import WireProtocol

/// A node's response to one operation. The payload is valid only as long as the frame that contains it.
struct OperationResponse {
    var error: ErrorCode?
    var flags: ResponseFlags
    var sequencer: Sequencer
    var payload: UnsafeRawBufferPointer
}

extension OperationResponse {
    init(_ response: Response) {
        self.init(
            error: response.error, flags: response.flags, sequencer: response.sequencer,
            payload: response.payload)
    }

    /// The response for a missing record.
    static var nothing: OperationResponse {
        OperationResponse(
            error: nil, flags: [], sequencer: .zero,
            payload: UnsafeRawBufferPointer(start: nil, count: 0))
    }

    /// Returns a successful response for an existing record, with `payload` and no sequencer.
    static func found(_ payload: UnsafeRawBufferPointer) -> OperationResponse {
        OperationResponse(error: nil, flags: .found, sequencer: .zero, payload: payload)
    }

    var isFound: Bool { flags.contains(.found) }
    /// Which replicas are known to have a successful write: only the leader, a majority, or all.
    var holders: WriteAcks { flags.holders }

    /// The payload of a stale read, split into the value and its `age`: how outdated the value may be. A response from
    /// the leader has age zero.
    var agedValue: (age: Nanoseconds, value: UnsafeRawBufferPointer) {
        guard flags.contains(.aged), payload.count >= 8 else { return (.zero, payload) }
        return (
            Nanoseconds(UInt64(littleEndian: payload.loadUnaligned(as: UInt64.self))),
            UnsafeRawBufferPointer(rebasing: payload[8...])
        )
    }

    /// Whether the record that `OperationSender.look` read is not a string, but a hash, a collection or a table's name.
    var isOfOtherType: Bool {
        isFound && payload.first.map { $0 & StoredValue.kindBits != 0 } ?? false
    }

    /// The ID of the table that has the requested key as its name, if the response is an `isTable` error or the record
    /// that reserves the table's name. Nil otherwise.
    var claimant: TableID? {
        error == .isTable ? databaseError?.table : isOfOtherType ? try? storedValue()?.table() : nil
    }

    /// Decodes the response to a `readRecord` operation; nil if the key has no record.
    func storedValue() throws(DatabaseError) -> StoredValue? {
        guard isFound else { return nil }
        var reader = ByteReader(payload)
        return try StoredValue(
            flags: try reader.readUInt8(), try reader.readRaw(reader.remaining))
    }

    /// Decodes the result for the first field that an update of an inline hash names.
    func firstFieldResponse() throws(DatabaseError) -> ValueResponse {
        var reader = ByteReader(payload)
        _ = try ValueResponse.read(&reader)
        let fields = try reader.readList(elementBytesMin: 2) { (reader) throws(DatabaseError) in
            try ValueResponse.read(&reader).0
        }
        guard let first = fields.first else {
            throw DatabaseError(.malformed, "protocol error: the update of a hash has no result")
        }
        return first
    }

    /// Decodes the result of updating a record, and the value that the update returns.
    func updateResponse() throws(DatabaseError) -> (
        answer: ValueResponse, value: UnsafeRawBufferPointer?
    ) {
        var reader = ByteReader(payload)
        return try ValueResponse.read(&reader)
    }

    /// Returns the responses to a transaction's operations, in their order.
    func parts() throws(DatabaseError) -> [OperationResponse] {
        var reader = ByteReader(payload)
        // A replica that has one operation of a transaction has all of them.
        let holders = flags.intersection(.byAll)
        return try reader.readList(elementBytesMin: 6 + Sequencer.byteCount) {
            (reader) throws(DatabaseError) in
            let code = try reader.readUInt8()
            guard code == 0 || ErrorCode(rawValue: code) != nil else {
                throw DatabaseError(.malformed, "error code \(code)")
            }
            return OperationResponse(
                error: ErrorCode(rawValue: code),
                flags: ResponseFlags(rawValue: try reader.readUInt8()).union(holders),
                sequencer: try reader.readSequencer(), payload: try reader.readSlice())
        }
    }

    /// The error with its message; nil when the operation succeeded.
    var databaseError: DatabaseError? {
        guard let error else { return nil }
        if error == .conditionFailed { return .conditionFailed(found: sequencer) }
        return DatabaseError(error, String(decoding: payload, as: UTF8.self))
    }
}
