// Operations on several records of one group that take effect together.

import KVBase

/// A view of an encoded transaction. It must not outlive the bytes that it was read from.
public struct Transaction {
    /// A record that must be unchanged for the transaction to take effect.
    public struct Watched {
        public var shard: ShardID
        public var epoch: Epoch
        public var key: UnsafeRawBufferPointer
        /// The expected version, or `.zero` if the record must not exist.
        public var sequencer: Sequencer

        public init(
            shard: ShardID, epoch: Epoch, key: UnsafeRawBufferPointer, sequencer: Sequencer
        ) {
            self.shard = shard
            self.epoch = epoch
            self.key = key
            self.sequencer = sequencer
        }
    }

    public var watched: [Watched]
    /// The operations, which run in order and see earlier effects. Lists and nested transactions are not allowed.
    public var operations: [ClientOperation]
    /// The `execute` operation with Redis commands for the leader to evaluate, if any. Its keys differ from the keys of
    /// `operations`, and it comes after `operations` in the encoding and the response. Present only in a request, not
    /// in the log. Format version 6.
    public private(set) var program: ClientOperation?
    /// The program's `result` operation, which replaces `program` in the log.
    public private(set) var result: ClientOperation?
    /// The `store` and `delete` operations that the transaction's program produced. They are encoded after `result`,
    /// and get no responses.
    public private(set) var effects: [ClientOperation] = []

    /// The number of operations in the encoding, including the program and its effects.
    public var encodedCount: Int {
        operations.count + (program == nil && result == nil ? 0 : 1) + effects.count
    }

    /// Decodes the rest of `reader`, and checks all lengths and counts against `Limits`.
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        watched = try reader.readList(elementBytesMin: 28) { (reader) throws(DatabaseError) in
            let watched = Watched(
                shard: try reader.read(), epoch: try reader.read(), key: try reader.readSlice(),
                sequencer: try reader.readSequencer())
            guard watched.key.count <= Limits.keyBytesMax else {
                throw DatabaseError(
                    .tooLarge, "a watched key is too long: \(watched.key.count) bytes")
            }
            return watched
        }
        operations = try reader.readList(elementBytesMin: ClientOperation.headerByteCount) {
            (reader) throws(DatabaseError) in try ClientOperation(from: &reader)
        }
        if let index = operations.firstIndex(where: { $0.code == .result }) {
            (result, effects) = (operations[index], Array(operations[(index + 1)...]))
            operations.removeSubrange(index...)
        } else if operations.last?.code == .execute {
            program = operations.removeLast()
        }
        try Self.check(operations) {
            $0 != .list && $0 != .transact && $0 != .readRecords && !$0.isProgram && !$0.isEffect
        }
        try Self.check(effects) { $0 == .store || $0 == .delete }
        let count = max(watched.count, operations.count)
        guard count <= Limits.atomicOperationsMax else {
            throw DatabaseError(
                .tooLarge,
                "the transaction has \(count) requests or watched keys; at most"
                    + " \(Limits.atomicOperationsMax) are allowed")
        }
        try reader.expectEnd()
    }

    private static func check(_ operations: [ClientOperation], isValid: (OperationCode) -> Bool)
        throws(DatabaseError)
    {
        for operation in operations
        where !isValid(operation.code) || operation.flags.contains(.previousImported) {
            throw DatabaseError(
                .malformed,
                "operation \(operation.code) with flags \(operation.flags.rawValue) is not"
                    + " valid in a transaction")
        }
    }
}

/// The response to one operation of a transaction, the same as if it had run alone. It must not
/// outlive the bytes that it was read from.
public struct TransactionResponse: ByteCodable {
    public var error: ErrorCode?
    /// Whether the record exists, or existed before the write.
    public var found: Bool
    public var sequencer: Sequencer
    /// The result or, for an error, its message.
    public var payload: UnsafeRawBufferPointer

    public init(
        error: ErrorCode? = nil, found: Bool, sequencer: Sequencer, payload: UnsafeRawBufferPointer
    ) {
        self.error = error
        self.found = found
        self.sequencer = sequencer
        self.payload = payload
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(error?.rawValue ?? 0)
        writer.write(found)
        writer.write(sequencer)
        writer.write(payload)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let code = try reader.readUInt8()
        error = ErrorCode(rawValue: code)
        guard error != nil || code == 0 else {
            throw DatabaseError(
                .malformed, "protocol error: unknown error code \(code) in a transaction response")
        }
        found = try reader.readBool()
        sequencer = try reader.readSequencer()
        payload = try reader.readSlice()
    }

    /// Decodes the response to a whole transaction into the responses to its operations.
    public static func list(
        _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> [TransactionResponse] {
        var reader = ByteReader(bytes)
        let responses = try reader.readList(of: TransactionResponse.self, elementBytesMin: 22)
        try reader.expectEnd()
        return responses
    }
}

extension ByteWriter {
    /// Writes the header of a transaction. Its operations follow in their usual encoding.
    public mutating func writeTransaction(watched: [Transaction.Watched], operations: Int) {
        write(list: watched) { writer, watched in
            writer.write(watched.shard)
            writer.write(watched.epoch)
            writer.write(watched.key)
            writer.write(watched.sequencer)
        }
        write(UInt32(operations))
    }
}
