// The file in which daemons and kvctl keep the security state: a magic number (8 bytes) that ends in the format's
// version, the state, and the SHA-256 of both (32 bytes).

import KVBase
import SecurityCore

/// Encodes and decodes the file that holds the security state.
public enum SecurityStateFile {
    private static let magic: UInt64 = 0x3130_5453_5254_4B52  // "RKTRST01"

    public static func encode(_ state: SecurityState) -> Bytes {
        var writer = ByteWriter()
        writer.write(magic)
        state.encode(into: &writer)
        let digest = SHA256.digest(writer.bytes)
        writer.writeRaw(digest)
        return writer.take()
    }

    /// Decodes the file, naming `path` in errors. Throws `.newer` if a later release wrote it, and `.damaged` if it is
    /// corrupt.
    public static func decode(
        _ bytes: Bytes, from path: String
    ) throws(DatabaseError) -> SecurityState {
        let damage = DatabaseError(.damaged, "\(path) is damaged")
        guard bytes.count >= 8 + SHA256.byteCount,
            SHA256.digest(Bytes(bytes.dropLast(SHA256.byteCount)))
                == Bytes(bytes.suffix(SHA256.byteCount))
        else { throw damage }
        return try Bytes(bytes.dropLast(SHA256.byteCount)).withRawBytes {
            (raw) throws(DatabaseError) in
            var reader = ByteReader(raw)
            let found = try reader.readUInt64()
            guard found == magic else {
                throw EncodingVersion.newer(path, magic: found, known: magic) ?? damage
            }
            do throws(DatabaseError) {
                let state = try SecurityState(from: &reader)
                try reader.expectEnd()
                return state
            } catch {
                throw damage
            }
        }
    }
}
