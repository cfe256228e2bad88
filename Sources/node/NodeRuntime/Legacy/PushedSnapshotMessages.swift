// Snapshots on the wire: chunks of records one way, acknowledgements the other.
//
// Only for clusters at format version 5 and below. Later ones pull their snapshots: see `SnapshotTransfers`.

import KVBase
import NodeCore
import ReplicationCore
import WireProtocol

/// The changes that one chunk of a pushed snapshot makes to the receiver's new store. Keys are storage keys without
/// their 4-byte store ID prefix.
struct SnapshotPiece {
    struct Range {
        var start: Bytes
        var end: Bytes

        func keys(in store: StoreID) -> KeyRange {
            let prefix = StorageLayout.range(store).start
            return KeyRange(start: prefix + start, end: prefix + end)
        }
    }

    var isLast = false
    /// The encoded `GroupState`. It is set in the first piece, and again in the last if the snapshot has moved to a
    /// newer engine view meanwhile. Otherwise it is empty.
    var state: Bytes = []
    /// The keys of records, with their whole stored values.
    var records: [(key: Bytes, value: Bytes)] = []

    // Only in a snapshot that has advanced.
    /// The ranges to delete before `records` are written.
    var cleared: [Range] = []
    var deleted: [Bytes] = []
    /// Key ranges whose records the receiver must delete later: a part of the sender's `StoreContents.garbage`.
    var garbage: [Range] = []
    var sweeps: [Range] = []

    /// The total size of the piece's encoded state, keys and values, in bytes.
    var byteCount: Int {
        records.reduce(state.count) { $0 + $1.key.count + $1.value.count }
            + deleted.reduce(0) { $0 + $1.count }
    }
}

/// One piece of a pushed snapshot on the wire, covered by the frame's checksum. Chunks are numbered from 0 and
/// installed in order, so a transfer resumes at the receiver's position after a reconnection.
struct SnapshotChunk {
    var group: GroupID
    var from: ReplicaID
    var to: ReplicaID
    var term: Term
    /// A random id of the snapshot, chosen by the sender.
    var snapshot: UInt64
    var sequence: UInt32
    /// The applied position and the sequencer floor of the view that the piece was read from.
    var position: LogPosition
    var floor: Sequencer
    var piece = SnapshotPiece()

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(from)
        writer.write(to)
        writer.write(term)
        writer.write(snapshot)
        writer.write(sequence)
        writer.write(position.index)
        writer.write(position.term)
        writer.write(piece.isLast)
        writer.write(piece.state)
        writer.write(floor)
        writer.write(list: piece.records) { writer, record in
            writer.write(record.key)
            writer.write(record.value)
        }
        writer.write(list: piece.deleted) { writer, key in writer.write(key) }
        for ranges in [piece.cleared, piece.garbage, piece.sweeps] {
            writer.write(list: ranges) { writer, range in
                writer.write(range.start)
                writer.write(range.end)
            }
        }
    }
}

extension SnapshotChunk {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        from = try reader.read()
        to = try reader.read()
        term = try reader.read()
        snapshot = try reader.readUInt64()
        sequence = try reader.readUInt32()
        position = try reader.readPosition()
        piece.isLast = try reader.readBool()
        piece.state = try reader.readBytes()
        floor = try reader.readSequencer()
        piece.records = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            (key: try reader.readBytes(), value: try reader.readBytes())
        }
        // A sender whose snapshots cannot advance to newer views ends the chunk here.
        guard !reader.isAtEnd else { return }
        piece.deleted = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readBytes()
        }
        func readRanges() throws(DatabaseError) -> [SnapshotPiece.Range] {
            try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
                SnapshotPiece.Range(start: try reader.readBytes(), end: try reader.readBytes())
            }
        }
        piece.cleared = try readRanges()
        piece.garbage = try readRanges()
        piece.sweeps = try readRanges()
    }
}

/// Acknowledges that the receiver has all chunks of a pushed snapshot with numbers below `next`.
struct SnapshotAck {
    var group: GroupID
    var from: ReplicaID
    var to: ReplicaID
    var snapshot: UInt64
    var next: UInt32
    /// The receiver does not want this snapshot (any more).
    var isRefused: Bool
    /// The client p99 latency on the receiving node, in percent of its bound (`ForegroundLatency.strain`).
    var strain: UInt32
    /// Whether the receiver supports snapshots that move to newer views while they are sent. Earlier releases do not.
    var mayAdvance = true

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(from)
        writer.write(to)
        writer.write(snapshot)
        writer.write(next)
        writer.write(isRefused)
        writer.write(strain)
        writer.write(mayAdvance)
    }
}

extension SnapshotAck {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        from = try reader.read()
        to = try reader.read()
        snapshot = try reader.readUInt64()
        next = try reader.readUInt32()
        isRefused = try reader.readBool()
        strain = try reader.readUInt32()
        mayAdvance = reader.isAtEnd ? false : try reader.readBool()
    }
}
