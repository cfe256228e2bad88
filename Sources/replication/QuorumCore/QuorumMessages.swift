// Requests and responses for replicas of quorum tables (docs/internals/quorum-tables.md).

import KVBase

/// A key that a hint replica holds for its owners (hinted handoff), with the version vector
/// (`marks`) of its record.
public struct HintedKey: Hashable, Sendable {
    public var key: Bytes
    public var marks: [Sequencer]

    public init(key: Bytes, marks: [Sequencer]) {
        self.key = key
        self.marks = marks
    }
}

/// A request for one page of a key range's records, including tombstones, for a listing or a new
/// owner.
public struct PageRequest: Hashable, Sendable {
    public var range: KeyRange
    /// The most records in the page. The page also ends once its records reach `bytes` in size, but has at least one.
    public var count: Int
    public var bytes: Int
    /// Whether to return the values. Otherwise the records have only their versions.
    public var withValues: Bool

    public init(range: KeyRange, count: Int, bytes: Int, withValues: Bool) {
        self.range = range
        self.count = count
        self.bytes = bytes
        self.withValues = withValues
    }
}

/// One page of a replica's records, in key order.
public struct RecordPage: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var key: Bytes
        public var record: QuorumRecord

        public init(key: Bytes, record: QuorumRecord) {
            self.key = key
            self.record = record
        }
    }

    public var entries: [Entry]
    /// The last key examined, which no entry exceeds. Nil if the whole range was examined.
    public var end: Bytes?
    /// The sequencer up to which the owners are known to agree: a write up to it that this replica lacks was deleted.
    public var floor: Sequencer

    public init(entries: [Entry], end: Bytes?, floor: Sequencer) {
        self.entries = entries
        self.end = end
        self.floor = floor
    }
}

/// A request to one replica of a quorum shard.
public struct QuorumRequest: Hashable, Sendable {
    public enum Content: Hashable, Sendable {
        /// A request about one routed key.
        case key(Bytes, KeyRequest)
        /// One step of an anti-entropy round, such as sealing the replica against old writes. It is never `.compare`,
        /// which the round's coordinator performs itself.
        case step(RangeRound.Step)
        case compare(ComparedRange)
        /// Asks a hint replica for the keys that it holds after this routed key.
        case kept(after: Bytes?)
        case page(PageRequest)
        /// Sends a batch of records to a new owner, which merges each into its own as for `KeyRequest.store`.
        case copies([RecordPage.Entry])
        /// Like `copies`, for all keys from `from` up to `to` (nil: the end of the shard), and advances the new owner's
        /// stored copy progress. An empty span only reads that progress.
        case fill([RecordPage.Entry], from: Bytes, to: Bytes?)
        /// Like `copies`, for a shard that is being restored from a backup. `after` is the progress of the restore
        /// before these records.
        case refill([RecordPage.Entry], after: QuorumRestoreProgress)
    }

    /// The request's number, which the response repeats. The sender never reuses it on a connection.
    public var number: UInt64
    public var replica: ReplicaID
    public var shard: ShardID
    public var epoch: Epoch
    public var content: Content

    public init(
        number: UInt64, replica: ReplicaID, shard: ShardID, epoch: Epoch, content: Content
    ) {
        self.number = number
        self.replica = replica
        self.shard = shard
        self.epoch = epoch
        self.content = content
    }
}

/// A replica's response, which returns on the connection of the request.
public struct QuorumReply: Hashable, Sendable {
    public enum Content: Hashable, Sendable {
        /// The response to a request about one key. Its cases `.notTaken` and `.refused` can also
        /// answer any other request.
        case key(KeyReply)
        case floors(Floors)
        case parts([KeyPart])
        /// At most `hintsMax` hinted keys, in order. `end` is the last key examined, or nil if none
        /// is left.
        case kept([HintedKey], end: Bytes?)
        case page(RecordPage)
        /// The key at which the copy to a new owner continues; nil if the copy is complete.
        case cursor(Bytes?)
        /// The response to `refill`: the restored records are stored. The value is the furthest restore progress that
        /// the owner knows.
        case refilled(QuorumRestoreProgress)
    }

    public static let hintsMax = 1_024

    public var number: UInt64
    /// The replica's latest epoch. A requester with a lower one must refresh its map.
    public var epoch: Epoch
    public var content: Content

    public init(number: UInt64, epoch: Epoch, content: Content) {
        self.number = number
        self.epoch = epoch
        self.content = content
    }
}

extension QuorumRequest {
    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(replica)
        writer.write(shard)
        writer.write(epoch)
        content.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        replica = try reader.read()
        shard = try reader.read()
        epoch = try reader.read()
        content = try Content(from: &reader)
    }
}

extension QuorumRequest.Content {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .key(let key, let request):
            switch request {
            case .ask(let withValues):
                writer.write(UInt8(1))
                writer.write(key)
                writer.write(withValues)
            case .store(let record, let isNew):
                writer.write(UInt8(isNew ? 2 : 3))
                writer.write(key)
                record.encode(into: &writer)
            case .put(let value, let context):
                writer.write(UInt8(4))
                writer.write(key)
                writer.write(value)
                writer.write(list: context)
            case .forget(let marks):
                writer.write(UInt8(5))
                writer.write(key)
                writer.write(list: marks)
            }
        case .step(let step):
            switch step {
            case .tell: writer.write(UInt8(6))
            case .open(let floor):
                writer.write(UInt8(7))
                writer.write(floor)
            case .seal(let floor):
                writer.write(UInt8(8))
                writer.write(floor)
            case .drain(let floor):
                writer.write(UInt8(9))
                writer.write(floor)
            case .agree(let floor):
                writer.write(UInt8(10))
                writer.write(floor)
            case .compare:
                preconditionFailure(
                    "internal error: a replica comparison cannot be encoded as a single request")
            }
        case .compare(let compared):
            writer.write(UInt8(11))
            writer.write(compared.range)
            writer.write(UInt8(compared.bits))
        case .kept(let key):
            writer.write(UInt8(12))
            writer.write(key)
        case .page(let page):
            writer.write(UInt8(13))
            writer.write(page.range)
            writer.write(UInt32(clamping: page.count))
            writer.write(UInt32(clamping: page.bytes))
            writer.write(page.withValues)
        case .copies(let entries):
            writer.write(UInt8(14))
            writer.write(entries)
        case .fill(let entries, let start, let end):
            writer.write(UInt8(15))
            writer.write(entries)
            writer.write(start)
            writer.write(end)
        case .refill(let entries, let progress):
            writer.write(UInt8(16))
            writer.write(entries)
            progress.encode(into: &writer)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let code = try reader.readUInt8()
        switch code {
        case 1: self = .key(try reader.readBytes(), .ask(withValues: try reader.readBool()))
        case 2, 3:
            self = .key(
                try reader.readBytes(),
                .store(try QuorumRecord(from: &reader), isNew: code == 2))
        case 4:
            self = .key(
                try reader.readBytes(),
                .put(
                    try reader.readOptionalBytes(),
                    context: try reader.readList(elementBytesMin: Sequencer.byteCount)))
        case 5:
            self = .key(
                try reader.readBytes(),
                .forget(marks: try reader.readList(elementBytesMin: Sequencer.byteCount)))
        case 6: self = .step(.tell)
        case 7: self = .step(.open(above: try reader.readSequencer()))
        case 8: self = .step(.seal(try reader.readSequencer()))
        case 9: self = .step(.drain(try reader.readSequencer()))
        case 10: self = .step(.agree(try reader.readSequencer()))
        case 11:
            self = .compare(
                ComparedRange(range: try reader.readKeyRange(), bits: Int(try reader.readUInt8())))
        case 12: self = .kept(after: try reader.readOptionalBytes())
        case 13:
            self = .page(
                PageRequest(
                    range: try reader.readKeyRange(), count: Int(try reader.readUInt32()),
                    bytes: Int(try reader.readUInt32()), withValues: try reader.readBool()))
        case 14: self = .copies(try reader.readEntries())
        case 15:
            self = .fill(
                try reader.readEntries(), from: try reader.readBytes(),
                to: try reader.readOptionalBytes())
        case 16:
            self = .refill(
                try reader.readEntries(), after: try QuorumRestoreProgress(from: &reader))
        default:
            throw DatabaseError(.malformed, "protocol error: unknown quorum request type \(code)")
        }
    }
}

extension QuorumReply {
    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(epoch)
        // Release 0.5 expects a measure of load here, in which zero means idle.
        writer.write(UInt8(0))
        switch content {
        case .key(.holding(let holding, let sealed, let isBare)):
            writer.write(UInt8(1))
            writer.write(optional: holding.record)
            writer.write(holding.floor)
            writer.write(sealed)
            writer.write(isBare)
        case .key(.stored): writer.write(UInt8(2))
        case .key(.put(let record, let sequencer)):
            writer.write(UInt8(3))
            record.encode(into: &writer)
            writer.write(sequencer)
        case .key(.notTaken): writer.write(UInt8(4))
        case .floors(let floors):
            writer.write(UInt8(5))
            writer.write(floors.sealed)
            writer.write(floors.agreed)
        case .parts(let parts):
            writer.write(UInt8(6))
            writer.write(list: parts) { writer, part in
                writer.write(part.start)
                writer.write(part.sum)
                writer.write(UInt32(clamping: part.count))
            }
        case .kept(let keys, let end):
            writer.write(UInt8(7))
            writer.write(list: keys) { writer, kept in
                writer.write(kept.key)
                writer.write(list: kept.marks)
            }
            writer.write(end)
        case .page(let page):
            writer.write(UInt8(9))
            writer.write(page.entries)
            writer.write(page.end)
            writer.write(page.floor)
        case .cursor(let key):
            writer.write(UInt8(10))
            writer.write(key)
        case .refilled(let progress):
            writer.write(UInt8(11))
            progress.encode(into: &writer)
        case .key(.refused(let error)):
            writer.write(UInt8(8))
            writer.write(error)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        epoch = try reader.read()
        _ = try reader.readUInt8()
        switch try reader.readUInt8() {
        case 1:
            let record = try reader.readOptional(QuorumRecord.self)
            let holding = KeyState(record: record, floor: try reader.readSequencer())
            content = .key(
                .holding(
                    holding, sealed: try reader.readSequencer(), isBare: try reader.readBool()))
        case 2: content = .key(.stored)
        case 3:
            content = .key(.put(try QuorumRecord(from: &reader), try reader.readSequencer()))
        case 4: content = .key(.notTaken)
        case 5:
            content = .floors(
                Floors(sealed: try reader.readSequencer(), agreed: try reader.readSequencer()))
        case 6:
            content = .parts(
                try reader.readList(elementBytesMin: 16) { (reader) throws(DatabaseError) in
                    KeyPart(
                        start: try reader.readBytes(), sum: try reader.readUInt64(),
                        count: Int(try reader.readUInt32()))
                })
        case 7:
            content = .kept(
                try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
                    HintedKey(
                        key: try reader.readBytes(),
                        marks: try reader.readList(elementBytesMin: Sequencer.byteCount))
                }, end: try reader.readOptionalBytes())
        case 8:
            guard let error = try reader.readError() else {
                throw DatabaseError(
                    .malformed, "protocol error: a quorum error response has no error code")
            }
            content = .key(.refused(error))
        case 9:
            content = .page(
                RecordPage(
                    entries: try reader.readEntries(),
                    end: try reader.readOptionalBytes(),
                    floor: try reader.readSequencer()))
        case 10: content = .cursor(try reader.readOptionalBytes())
        case 11: content = .refilled(try QuorumRestoreProgress(from: &reader))
        case let code:
            throw DatabaseError(.malformed, "protocol error: unknown quorum response type \(code)")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ entries: [RecordPage.Entry]) {
        write(list: entries) { writer, entry in
            writer.write(entry.key)
            entry.record.encode(into: &writer)
        }
    }
}

extension ByteReader {
    fileprivate mutating func readEntries() throws(DatabaseError) -> [RecordPage.Entry] {
        try readList(elementBytesMin: 13) { (reader) throws(DatabaseError) in
            RecordPage.Entry(key: try reader.readBytes(), record: try QuorumRecord(from: &reader))
        }
    }
}
