// Reading a shard that moves, from its former owner: ranges and single keys.

import KVBase
import NodeCore

/// A request to a replica of a shard's former owner for records. Any replica that has applied the fence may answer,
/// because a fenced shard does not change.
struct ShardReadRequest {
    /// The former owner. `target` is the group that asks.
    var source: GroupID
    var target: GroupID
    var shard: ShardID
    /// The epoch of the shard in `target`.
    var epoch: Epoch
    /// A random number that matches the response to this request.
    var token: UInt64
    /// The first routed key to read. `to` is the exclusive end of the range, or nil for the end of the shard.
    var from: Bytes
    var to: Bytes?
    var bytesMax: UInt32

    func encode(into writer: inout ByteWriter) {
        writer.write(source)
        writer.write(target)
        writer.write(shard)
        writer.write(epoch)
        writer.write(token)
        writer.write(from)
        writer.write(to)
        writer.write(bytesMax)
        // An unused flag, which release 0.5 expects.
        writer.write(false)
    }
}

extension ShardReadRequest {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        source = try reader.read()
        target = try reader.read()
        shard = try reader.read()
        epoch = try reader.read()
        token = try reader.readUInt64()
        from = try reader.readBytes()
        to = try reader.readOptionalBytes()
        bytesMax = try reader.readUInt32()
        _ = try reader.readBool()
    }

    /// Creates a request for a single key.
    init(
        of routedKey: Bytes, in shard: ShardID, _ epoch: Epoch, from source: GroupID,
        to target: GroupID, token: UInt64
    ) {
        self.init(
            source: source, target: target, shard: shard, epoch: epoch, token: token,
            from: routedKey, to: routedKey + [0], bytesMax: 1)
    }
}

/// The answer to a `ShardReadRequest`.
struct ShardRecords {
    struct Record {
        var routedKey: Bytes
        var sequencer: Sequencer
        /// The record's flags byte and everything after it, as the former owner stores them.
        var body: Bytes

        func withStored<R>(_ read: (StoredRecord) -> R) -> R {
            body.withUnsafeBytes { bytes in
                guard let record = StoredRecord(sequencer, body: bytes) else {
                    preconditionFailure(
                        "internal error: a copied record was used without validation")
                }
                return read(record)
            }
        }
    }

    var target: GroupID
    var token: UInt64
    /// Why the replica cannot answer, or nil. Another replica may be able to.
    var error: DatabaseError?
    /// The routed key below which the response has all requested records, or nil if it has all of them.
    var to: Bytes?
    /// The digest of the records as the former owner's engine holds them.
    var digest: UInt64
    /// The records in key order, including tombstones.
    var records: [Record]

    func encode(into writer: inout ByteWriter) {
        writer.write(target)
        writer.write(token)
        writer.write(error)
        writer.write(to)
        writer.write(digest)
        // An unused field, which release 0.5 expects.
        writer.write(UInt32(0))
        writer.write(list: records) { writer, record in
            writer.write(record.sequencer)
            writer.write(record.body[0])
            writer.write(record.routedKey)
            record.body.withUnsafeBytes {
                writer.write(UnsafeRawBufferPointer(rebasing: $0[1...]))
            }
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        target = try reader.read()
        token = try reader.readUInt64()
        error = try reader.readError()
        to = try reader.readOptionalBytes()
        digest = try reader.readUInt64()
        _ = try reader.readUInt32()
        records = try reader.readList(elementBytesMin: 25) { (reader) throws(DatabaseError) in
            let sequencer = try reader.readSequencer()
            let flags = try reader.readUInt8()
            let routedKey = try reader.readBytes()
            let value = try reader.readSlice()
            var body = Bytes()
            body.reserveCapacity(1 + value.count)
            body.append(flags)
            body.append(contentsOf: value)
            guard body.withUnsafeBytes({ StoredRecord(sequencer, body: $0) != nil }) else {
                throw DatabaseError(
                    .malformed, "corrupt shard copy: a record has invalid flags \(flags)")
            }
            return Record(routedKey: routedKey, sequencer: sequencer, body: body)
        }
    }

    init(
        target: GroupID, token: UInt64, error: DatabaseError? = nil, to: Bytes? = nil,
        records: [Record] = []
    ) {
        self.target = target
        self.token = token
        self.error = error
        self.to = to
        self.records = records
        digest = Self.digest(of: records)
    }

    /// Hashes the keys, sequencers, flags and values of the records, in order.
    static func digest(of records: [Record]) -> UInt64 {
        var digest = RecordDigest()
        for record in records {
            record.routedKey.withUnsafeBytes { routedKey in
                record.body.withUnsafeBytes { digest.add(routedKey, record.sequencer, $0) }
            }
        }
        return digest.value
    }
}
