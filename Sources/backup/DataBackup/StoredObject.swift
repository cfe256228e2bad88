// Reads a backup object: its description first, and then rows by key range.

import Checksum
import KVBase
import ObjectStore

struct StoredObject: Sendable {
    /// Fetches a part of the object's bytes.
    typealias Source = @Sendable (ObjectPart) throws(DatabaseError) -> Bytes

    let id: ObjectID
    let bytes: UInt64
    /// The encoded description, whose format depends on the object's kind.
    let description: Bytes
    let blocks: [BlockLocation]
    private let magic: UInt64
    private let cipher: BlockCipher
    private let source: Source
    /// The last bytes of the object, which are fetched when it is opened. They contain a small object entirely.
    private let tail: Bytes

    /// How many bytes are fetched from the end of an object to open it. That covers the description of most objects.
    static let tailBytes = 64 << 10

    init(
        _ name: String, _ encryption: ObjectEncryption, tailBytes: Int = StoredObject.tailBytes,
        from source: @escaping Source
    )
        throws(DatabaseError)
    {
        self.source = source
        tail = try source(.last(tailBytes))
        let trailer = try Trailer(tail, named: name)
        guard let cipher = BlockCipher(trailer, encryption.keys) else {
            throw DatabaseError(
                .refused,
                "the object \(name) of the data backup is encrypted with a key that is not among those given"
            )
        }
        self.cipher = cipher
        id = trailer.id
        magic = trailer.ownMagic
        bytes = trailer.objectBytes
        let end = Int(bytes) - Trailer.byteCount
        let range = end - Int(trailer.contentsBytes)..<end
        let start = range.lowerBound - (Int(bytes) - tail.count)
        let stored =
            start >= 0
            ? Bytes(tail[start..<start + range.count]) : try source(.bytes(range))
        guard crc32c(stored) == trailer.contentsChecksum,
            let contents = cipher.open(
                stored, number: Trailer.contentsNumber,
                plainBytes: Int(trailer.contentsPlainBytes))
        else { throw Self.damaged(name, "the object's metadata does not match its checksum") }
        (description, blocks) = try Self.reading(name) { () throws(DatabaseError) in
            try ByteReader.decode(contents) { (reader) throws(DatabaseError) in
                (
                    try reader.readBytes(),
                    try reader.readList(
                        of: BlockLocation.self, elementBytesMin: BlockLocation.encodedBytesMin)
                )
            }
        }
        var offset: UInt64 = 8
        for block in blocks {
            guard block.offset == offset else {
                throw Self.damaged(name, "data blocks are missing")
            }
            offset += UInt64(block.bytes)
        }
        guard offset == UInt64(range.lowerBound) else {
            throw Self.damaged(name, "data blocks are missing")
        }
    }

    /// Returns the indices of the blocks that may contain rows of `table` in `range`.
    func blocks(of table: TableID, in range: KeyRange) -> Range<Int> {
        let end = blocks.partitioningIndex { block in
            block.table > table
                || block.table == table
                    && range.end.map { compareBytes(block.firstKey, $0) >= 0 } ?? false
        }
        // The range's first keys may be in the block before this one.
        let inside = blocks.partitioningIndex { block in
            block.table > table
                || block.table == table && compareBytes(block.firstKey, range.start) >= 0
        }
        let start = inside > 0 && blocks[inside - 1].table == table ? inside - 1 : inside
        return start..<max(start, end)
    }

    /// Whether the bytes of the whole `object` start with the magic number in its trailer. Those first bytes are the
    /// only part that no checksum covers.
    func hasValidMagic(_ object: Bytes) -> Bool {
        object.starts(with: withUnsafeBytes(of: magic.littleEndian) { Bytes($0) })
    }

    /// Fetches, verifies and decodes the blocks at `indexes`, and returns their concatenated rows. It makes at most one
    /// request to the store, and another if the bytes are damaged.
    func rows(of indexes: Range<Int>) throws(DatabaseError) -> Bytes {
        guard let first = indexes.first, let last = indexes.last else { return [] }
        let range = blocks[first].range.lowerBound..<blocks[last].range.upperBound
        let start = range.lowerBound - (Int(bytes) - tail.count)
        do throws(DatabaseError) {
            if start >= 0 { return try rows(of: indexes, in: tail[start..<start + range.count]) }
            return try rows(of: indexes, in: try source(.bytes(range))[...])
        } catch {
            // They may have been damaged only in transit.
            guard error.fault == .damaged else { throw error }
            return try rows(of: indexes, in: try source(.bytes(range))[...])
        }
    }

    private func rows(
        of indexes: Range<Int>, in stored: ArraySlice<UInt8>
    ) throws(DatabaseError) -> Bytes {
        var rows: Bytes = []
        var rest = stored
        for index in indexes {
            let block = blocks[index]
            let piece = Bytes(rest.prefix(Int(block.bytes)))
            rest = rest.dropFirst(piece.count)
            guard piece.count == Int(block.bytes), crc32c(piece) == block.checksum,
                let plain = cipher.open(
                    piece, number: UInt32(index), plainBytes: Int(block.plainBytes))
            else { throw Self.damaged(id.name, "block \(index) does not match its checksum") }
            if indexes.count == 1 { return plain }
            if rows.isEmpty {
                rows.reserveCapacity(blocks[indexes].reduce(0) { $0 + Int($1.plainBytes) })
            }
            rows += plain
        }
        return rows
    }

    /// Decodes the object's description, and reports an error as damage to the object.
    func describe<Description: ByteCodable>(as _: Description.Type) throws(DatabaseError)
        -> Description
    {
        try Self.reading(id.name) { () throws(DatabaseError) in
            try Description.decode(description)
        }
    }

    /// Runs `body`, and reports a decoding error as damage to the object.
    private static func reading<Result>(
        _ name: String, _ body: () throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        do throws(DatabaseError) {
            return try body()
        } catch {
            throw damaged(name, error.message)
        }
    }

    static func damaged(_ name: String, _ what: String) -> DatabaseError {
        // The fault `.damaged` means that the read succeeded, but returned wrong bytes.
        DatabaseError(.damaged, "the object \(name) of the data backup is damaged: \(what)")
    }
}

/// Runs `read` a second time if it finds damage, which may have happened only in transit.
func retryingDamage<Value>(_ read: () throws(DatabaseError) -> Value) throws(DatabaseError) -> Value
{
    do throws(DatabaseError) {
        return try read()
    } catch {
        guard error.fault == .damaged else { throw error }
        return try read()
    }
}
