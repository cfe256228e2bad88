// File, little-endian: magic 8, the copy's header 32, the object, and a CRC32C of all that 4.

import Checksum
import Glibc
import KVBase
import ReplicatedLog
import WireProtocol

/// The copy of the metadata in a data directory. All functions block.
enum MetadataCopyFile {
    private static let magic = Bytes("RKMCPY01".utf8)
    private static let bytesMax = MetadataCopy.bytesMax + 64

    static func path(in directory: String) -> String { "\(directory)/metadata-copy" }

    /// Returns nil if the directory has no copy, and throws if its copy is damaged.
    static func read(in directory: String) throws(DatabaseError) -> MetadataCopy? {
        let path = path(in: directory)
        guard var bytes = try DurableFile.read(path, bytesMax: bytesMax) else { return nil }
        let damaged = DatabaseError(.storageFailed, "\(path) is damaged")
        guard bytes.starts(with: magic) else { throw damaged }
        let stored = Bytes(bytes.suffix(4))
        bytes.removeLast(4)
        guard stored == checksum(of: bytes) else { throw damaged }
        return try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            _ = try reader.readRaw(magic.count)
            let header = try MetadataCopy.Header(from: &reader)
            return MetadataCopy(header: header, object: Bytes(try reader.readRaw(reader.remaining)))
        }
    }

    /// Replaces the directory's copy atomically. Only the service user may read it, since it has password verifiers.
    static func write(_ copy: MetadataCopy, in directory: String) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.writeRaw(magic)
        copy.header.encode(into: &writer)
        writer.writeRaw(copy.object)
        let sum = checksum(of: writer.bytes)
        writer.writeRaw(sum)
        var operations = FileOperations.system
        operations.create = { path in
            let file = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            return file >= 0 ? file : -errno
        }
        try DurableFile.replace(
            path(in: directory), with: writer.bytes, bytesMax: bytesMax, operations: operations)
    }

    private static func checksum(of bytes: Bytes) -> Bytes {
        var writer = ByteWriter()
        writer.write(crc32c(bytes))
        return writer.take()
    }
}
