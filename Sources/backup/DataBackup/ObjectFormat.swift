// Backup object format: blocks of rows, a table of contents, and a fixed-length trailer that
// locates the rest.
//
// Object:   magic 8 | blocks | contents | trailer
// Block:    rows, one zstd frame, encrypted when there is a key
// Row:      length of the key 4 | of the record 4, all ones where it was deleted | sequencer 16 | key | record
// Contents: length of the description 4 | description, by kind | list of blocks; compressed and encrypted as a block is
// Trailer:  see `Trailer.encode`
//
// Everything is little-endian. Each block's checksum is in the contents, theirs is in the trailer, which has its own: so
// every bit but those of the first magic is under one. A half-written object has no trailer.

import Checksum
import Compression
import Cryptography
import KVBase

/// The ID of the cluster that backup objects belong to, and the keys that encrypt them.
struct ObjectEncryption: Sendable {
    var cluster: UInt64
    var keys: ArchiveKeys
}

struct Trailer: Hashable {
    static let byteCount = 109
    static let saltByteCount = 32
    /// The block number that the cipher uses for the object's table of contents.
    static let contentsNumber = UInt32.max

    var id: ObjectID
    var version = ObjectVersion.tables
    var ownMagic: UInt64 { version.rawValue }
    /// The id of the master key, or 0 if the object is not encrypted.
    var key: UInt64
    var salt: Bytes
    var objectBytes: UInt64 = 0
    /// The size in bytes of the object's table of contents as stored, after compression and encryption.
    var contentsBytes: UInt64 = 0
    /// The size of the table of contents before compression.
    var contentsPlainBytes: UInt64 = 0
    var contentsChecksum: UInt32 = 0
}

extension Trailer {
    /// The object's identity (cluster, kind, time and random number) as bytes. Encryption authenticates it with each
    /// block, so that a block cannot be moved to another object.
    var bound: Bytes {
        var writer = ByteWriter()
        writer.write(id.cluster)
        writer.write(id.kind.rawValue)
        writer.write(id.time)
        writer.write(id.random)
        return writer.take()
    }

    func encode() -> Bytes {
        var writer = ByteWriter(reserving: Self.byteCount)
        writer.writeRaw(bound)
        writer.write(key)
        writer.writeRaw(salt)
        writer.write(objectBytes)
        writer.write(contentsBytes)
        writer.write(contentsPlainBytes)
        writer.write(contentsChecksum)
        // A later version's trailer may be longer, but must also end with its length, magic number and checksum.
        writer.write(UInt32(Self.byteCount))
        writer.write(ownMagic)
        writer.write(crc32c(writer.bytes))
        return writer.take()
    }

    /// Decodes the trailer from `tail`, the last bytes of the object `name`. Throws if it is damaged, too new, or
    /// belongs to an object with another name.
    init(_ tail: Bytes, named name: String) throws(DatabaseError) {
        func damaged(_ what: String) -> DatabaseError { StoredObject.damaged(name, what) }
        guard tail.count >= 16 else {
            throw damaged("the object is truncated: it has only \(tail.count) bytes")
        }
        let (length, magic, checksum) = try ByteReader.decode(Bytes(tail.suffix(16))) {
            (reader) throws(DatabaseError) in
            (Int(try reader.readUInt32()), try reader.readUInt64(), try reader.readUInt32())
        }
        guard length >= 16, length <= tail.count,
            crc32c(Bytes(tail.suffix(length).dropLast(4))) == checksum
        else { throw damaged("the object's trailer is invalid") }
        guard let version = ObjectVersion(rawValue: magic), length == Self.byteCount else {
            throw EncodingVersion.newer(
                "the object \(name) of the data backup", magic: magic,
                known: ObjectVersion.newest.rawValue)
                ?? damaged("the object is not in the expected format")
        }
        guard let id = ObjectID(name) else {
            throw damaged("its name does not match its contents: it was renamed")
        }
        var found = try ByteReader.decode(Bytes(tail.suffix(length).dropLast(16))) {
            (reader) throws(DatabaseError) -> Trailer in
            let cluster = try reader.readUInt64()
            let kind = try reader.readUInt8()
            let time = try reader.readUInt64()
            guard cluster == id.cluster, kind == id.kind.rawValue, time == id.time,
                try reader.readUInt64() == id.random
            else { throw damaged("its name does not match its contents: it was renamed") }
            return Trailer(
                id: id, key: try reader.readUInt64(),
                salt: Bytes(try reader.readRaw(Self.saltByteCount)),
                objectBytes: try reader.readUInt64(), contentsBytes: try reader.readUInt64(),
                contentsPlainBytes: try reader.readUInt64(),
                contentsChecksum: try reader.readUInt32())
        }
        guard found.objectBytes <= Self.objectBytesMax, found.contentsBytes <= found.objectBytes,
            found.objectBytes - found.contentsBytes >= UInt64(Self.byteCount + 8),
            found.contentsPlainBytes <= Self.contentsBytesMax
        else { throw damaged("the object's length fields are inconsistent") }
        found.version = version
        self = found
    }

    private static let objectBytesMax: UInt64 = 1 << 40
    /// The size limit of a table of contents, so that a damaged length cannot exhaust the memory.
    private static let contentsBytesMax: UInt64 = 4 << 30
}

/// The location and first key of a block of rows.
struct BlockLocation: Hashable, Sendable, ByteCodable {
    var table: TableID
    var firstKey: Bytes
    /// The offset from the start of the object.
    var offset: UInt64
    /// The size of the block in bytes as stored, after compression and encryption.
    var bytes: UInt32
    var plainBytes: UInt32
    var checksum: UInt32
    var rows: UInt32

    var range: Range<Int> { Int(offset)..<Int(offset) + Int(bytes) }

    func encode(into writer: inout ByteWriter) {
        writer.write(table)
        writer.write(firstKey)
        writer.write(offset)
        writer.write(bytes)
        writer.write(plainBytes)
        writer.write(checksum)
        writer.write(rows)
    }
}

extension BlockLocation {
    static let encodedBytesMin = 32

    init(from reader: inout ByteReader) throws(DatabaseError) {
        table = try reader.read()
        firstKey = try reader.readBytes()
        offset = try reader.readUInt64()
        bytes = try reader.readUInt32()
        plainBytes = try reader.readUInt32()
        checksum = try reader.readUInt32()
        rows = try reader.readUInt32()
    }
}

/// Compresses and, if there is a key, encrypts the blocks of an object, and reverses that.
struct BlockCipher {
    /// The object's key; nil if it is not encrypted.
    private let key: Bytes?
    private let bound: Bytes

    /// Creates the cipher for the object that `trailer` describes. Returns nil if its master key is not among `keys`.
    init?(_ trailer: Trailer, _ keys: ArchiveKeys) {
        bound = trailer.bound
        if trailer.key == 0 {
            key = nil
        } else {
            guard let key = keys.key(trailer.key, salt: trailer.salt) else { return nil }
            self.key = key
        }
    }

    func seal(_ plain: Bytes, number: UInt32, level: Int32) throws(DatabaseError) -> Bytes {
        let packed = try Zstd.compress(plain, level: level)
        guard let key else { return packed }
        return EncryptedBlock.seal(packed, key: key, number: number, bound: bound)
    }

    /// Decrypts and decompresses a block. Returns nil if it is damaged.
    func open(_ stored: Bytes, number: UInt32, plainBytes: Int) -> Bytes? {
        var packed = stored
        if let key {
            guard let opened = EncryptedBlock.open(stored, key: key, number: number, bound: bound)
            else { return nil }
            packed = opened
        }
        return Zstd.decompress(packed, byteCount: plainBytes)
    }
}
