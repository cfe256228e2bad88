import Checksum
import Glibc
import KVBase

/// Checksummed files: an 8-byte magic that ends in the format version, the payload, and a 4-byte CRC32C of both.
enum ChecksummedFile {
    /// Verifies a file's checksum and magic, and decodes its payload with `body`, which must read all of it. `magics`
    /// lists the known versions, newest last. Throws `.newer`, naming `location`, for a later version, and `.malformed`
    /// for invalid content.
    static func decode<Value>(
        _ bytes: Bytes, at location: String, _ magics: [UInt64],
        _ body: (_ content: inout ByteReader, _ magic: UInt64) throws(DatabaseError) -> Value
    ) throws(DatabaseError) -> Value {
        try bytes.withRawBytes { (raw) throws(DatabaseError) in
            guard raw.count >= 12 else { throw DatabaseError(.malformed, "the file is too short") }
            let sealed = UnsafeRawBufferPointer(rebasing: raw[..<(raw.count - 4)])
            let sum = raw.loadUnaligned(fromByteOffset: sealed.count, as: UInt32.self)
            guard crc32c(sealed) == UInt32(littleEndian: sum) else {
                throw DatabaseError(.malformed, "its checksum does not match")
            }
            var reader = ByteReader(sealed)
            let magic = try reader.readUInt64()
            guard magics.contains(magic) else {
                throw magics.last.flatMap {
                    EncodingVersion.newer(location, magic: magic, known: $0)
                }
                    ?? DatabaseError(
                        .malformed, "the file is not in the expected format (unrecognized header)")
            }
            let value = try body(&reader, magic)
            try reader.expectEnd()
            return value
        }
    }

    /// Like `decode` for the file at `path`, but reports malformed content as damage to that file.
    static func read<Value>(
        _ bytes: Bytes, from path: String, _ magics: [UInt64],
        _ body: (_ content: inout ByteReader, _ magic: UInt64) throws(DatabaseError) -> Value
    ) throws(DatabaseError) -> Value {
        do throws(DatabaseError) {
            return try decode(bytes, at: path, magics, body)
        } catch {
            guard error.fault != .newer else { throw error }
            throw DatabaseError(.damaged, "\(path) is damaged: \(error.message)")
        }
    }

    /// Throws `.newer` if a later release wrote the file at `path`. It reads only the magic, unless that indicates a
    /// later version. A missing or damaged file is not an error here.
    static func refuseNewer(_ path: String, _ magics: [UInt64]) throws(DatabaseError) {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        var magic: UInt64 = 0
        let count = pread(file, &magic, 8, 0)
        close(file)
        guard count == 8, let newest = magics.last,
            EncodingVersion.newer(path, magic: UInt64(littleEndian: magic), known: newest) != nil
        else { return }
        do throws(DatabaseError) {
            try decode(try readFile(path), at: path, magics) { _, _ in }
        } catch {
            if error.fault == .newer { throw error }
        }
    }
}
