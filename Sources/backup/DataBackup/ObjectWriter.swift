// Builds a backup object in memory.

import BackupCore
import Checksum
import Compression
import Cryptography
import KVBase

struct ObjectWriter {
    /// The approximate uncompressed size in bytes of one block of rows. A reader holds at least one block in memory for
    /// each open object.
    private static let blockBytes = 256 << 10

    let id: ObjectID
    /// For each table with rows in this object, their key range, sequencers and size, in order of table ID.
    private(set) var parts: [ChangePart] = []
    private(set) var rows: UInt64 = 0
    private var trailer: Trailer
    private let cipher: BlockCipher
    private let level: Int32
    private var output = ByteWriter()
    private var blocks: [BlockLocation] = []
    private var block = ByteWriter()
    private var blockRows: UInt32 = 0
    private var lastKey: Bytes = []

    /// Begins the object `id`. `level` is the zstd compression level.
    init(
        _ id: ObjectID, _ encryption: ObjectEncryption, version: ObjectVersion,
        level: Int32 = Zstd.levelDefault
    ) {
        self.id = id
        self.level = level
        trailer = Trailer(
            id: id, version: version, key: encryption.keys.newest,
            salt: SecureRandom.bytes(Trailer.saltByteCount))
        guard let cipher = BlockCipher(trailer, encryption.keys) else {
            preconditionFailure("internal error: the newest backup encryption key is missing")
        }
        self.cipher = cipher
        output.write(trailer.ownMagic)
    }

    /// The approximate size of the object so far.
    var byteCount: Int { output.count + block.count }

    /// Appends a row. Precondition: rows are added in order of table, key and sequencer.
    mutating func add(_ change: ChangeList.Change) throws(DatabaseError) {
        if parts.last?.table != change.table {
            try endPart()
            parts.append(
                ChangePart(
                    name: id.name, table: change.table,
                    range: KeyRange(start: Bytes(change.key), end: nil), first: change.sequencer,
                    last: change.sequencer, changes: 0, bytes: 0))
        } else if block.count >= Self.blockBytes {
            try endBlock()
        }
        if blockRows == 0 {
            blocks.append(
                BlockLocation(
                    table: change.table, firstKey: Bytes(change.key), offset: UInt64(output.count),
                    bytes: 0, plainBytes: 0, checksum: 0, rows: 0))
        }
        block.write(UInt32(change.key.count))
        block.write(change.record.map { UInt32($0.count) } ?? RowCursor.deleted)
        block.write(change.sequencer)
        block.writeRaw(change.key)
        if let record = change.record { block.writeRaw(record) }
        blockRows += 1
        rows += 1
        lastKey.replaceSubrange(lastKey.startIndex..., with: change.key)
        let part = parts.count - 1
        parts[part].changes += 1
        parts[part].first = min(parts[part].first, change.sequencer)
        parts[part].last = max(parts[part].last, change.sequencer)
    }

    mutating func add(_ change: RecordChange) throws(DatabaseError) {
        try change.withUnsafeChange { (change) throws(DatabaseError) in try add(change) }
    }

    /// Writes the last block and completes `parts`. Call it after the last row and before `finish`.
    mutating func endRows() throws(DatabaseError) { try endPart() }

    /// Appends the table of contents, which includes the encoded `description`, and the trailer, and returns the
    /// complete object. Precondition: `endRows` was called after the last row.
    mutating func finish(_ description: Bytes) throws(DatabaseError) -> Bytes {
        precondition(blockRows == 0)
        var contents = ByteWriter()
        contents.write(description)
        contents.write(list: blocks)
        trailer.contentsPlainBytes = UInt64(contents.count)
        let stored = try cipher.seal(
            contents.take(), number: Trailer.contentsNumber, level: level)
        trailer.contentsBytes = UInt64(stored.count)
        trailer.contentsChecksum = crc32c(stored)
        output.writeRaw(stored)
        trailer.objectBytes = UInt64(output.count + Trailer.byteCount)
        output.writeRaw(trailer.encode())
        return output.take()
    }

    private mutating func endPart() throws(DatabaseError) {
        try endBlock()
        guard !parts.isEmpty else { return }
        parts[parts.count - 1].range.end = lastKey + [0]
    }

    private mutating func endBlock() throws(DatabaseError) {
        guard blockRows > 0 else { return }
        defer { block.removeAll() }
        let index = blocks.count - 1
        let stored = try cipher.seal(block.bytes, number: UInt32(index), level: level)
        blocks[index].bytes = UInt32(stored.count)
        blocks[index].plainBytes = UInt32(block.count)
        blocks[index].checksum = crc32c(stored)
        blocks[index].rows = blockRows
        parts[parts.count - 1].bytes += UInt64(stored.count)
        output.writeRaw(stored)
        blockRows = 0
    }
}
