import Cryptography
import KVBase
import ObjectStore
import TextDecoding

/// The master keys of backup encryption, from which each object's key is derived. New objects are encrypted with the
/// last key; the others serve to decrypt older objects.
public struct ArchiveKeys: Sendable {
    private struct Master {
        var id: UInt64
        var secret: Bytes
    }

    private var masters: [Master] = []

    /// No keys, which disables encryption.
    public static let none = ArchiveKeys()

    private init() {}

    public var isEmpty: Bool { masters.isEmpty }

    /// Parses one key of 64 hexadecimal digits per line. Blank lines and `#` comments are ignored.
    public init(text: String) throws(DatabaseError) {
        try self.init(content: Bytes(text.utf8))
    }

    /// Parses the content of a key file, as `init(text:)` does.
    public init(content: Bytes) throws(DatabaseError) {
        let lines = try SecretText.lines(of: content, named: "the backup key file")
        for (number, line) in lines.enumerated() {
            let digits = line.filter { !$0.isWhitespace }
            guard !digits.isEmpty, !digits.hasPrefix("#") else { continue }
            guard digits.utf8.count == 2 * EncryptedBlock.keyByteCount,
                let secret = try? HexText.decode(digits.lowercased())
            else {
                throw DatabaseError(
                    .invalidRequest,
                    "line \(number + 1) of the backup key file is not a key of 64 hexadecimal digits"
                )
            }
            masters.append(Master(id: Self.id(of: secret), secret: secret))
        }
        guard !masters.isEmpty else {
            throw DatabaseError(.invalidRequest, "the backup key file contains no keys")
        }
    }

    /// Reads the keys from the file at the path `file`. If `file` is nil, there are no keys, which disables encryption.
    public init(file: String?) throws(DatabaseError) {
        guard let file else {
            self = .none
            return
        }
        do throws(DatabaseError) {
            try self.init(content: DirectoryStore.read(file: file))
        } catch {
            throw DatabaseError(
                error.code,
                "cannot use \"\(file)\" as backup.key or data-backup.key: \(error.message)")
        }
    }

    /// The secret keys in hexadecimal, one per line, as `init(text:)` parses them; nil if there are none.
    public var text: String? {
        isEmpty ? nil : masters.map { HexText.encode($0.secret) }.joined(separator: "\n")
    }

    /// Returns a new random key, as a line for a key file.
    public static func generate() -> String {
        HexText.encode(SecureRandom.bytes(EncryptedBlock.keyByteCount))
    }

    /// The ID of the master key that encrypts new objects, or 0 if there are no keys.
    var newest: UInt64 { masters.last?.id ?? 0 }

    /// Derives an object's key from its `salt` and the master key with the ID `id`. Returns nil if no master key has
    /// that ID.
    func key(_ id: UInt64, salt: Bytes) -> Bytes? {
        masters.last { $0.id == id }.map {
            SecureBytes.authenticationCode(of: salt, key: $0.secret)
        }
    }

    // MARK: Objects of one block

    public enum Decryption: Sendable {
        case plain(Bytes)
        case unknownKey
        case damaged
    }

    private static let prefixByteCount = 8 + Trailer.saltByteCount
    /// The most bytes that `encrypt` accepts, because OpenSSL takes lengths as 32-bit integers.
    private static let blockBytesMax = Int(Int32.max) - 1_024

    /// Encrypts `plain` with the newest master key. Returns that key's ID (8 bytes), a salt (32 bytes) and the
    /// ciphertext, which also authenticates `header`. Preconditions: there is a key, and `plain` is not empty.
    public func encrypt(_ plain: Bytes, header: Bytes) throws(DatabaseError) -> Bytes {
        guard plain.count <= Self.blockBytesMax else {
            throw DatabaseError(
                .tooLarge, "cannot encrypt an object of \(plain.count) bytes: the limit is 2 GiB")
        }
        let salt = SecureRandom.bytes(Trailer.saltByteCount)
        guard let key = key(newest, salt: salt) else {
            preconditionFailure("internal error: encryption needs a key")
        }
        var writer = ByteWriter()
        writer.write(newest)
        writer.writeRaw(salt)
        writer.writeRaw(EncryptedBlock.seal(plain, key: key, number: 0, bound: header))
        return writer.take()
    }

    public func decrypt(_ stored: Bytes, header: Bytes) -> Decryption {
        guard (Self.prefixByteCount...Int(Int32.max)).contains(stored.count) else {
            return .damaged
        }
        let id = stored[..<8].reversed().reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        guard let key = key(id, salt: Bytes(stored[8..<Self.prefixByteCount])) else {
            return .unknownKey
        }
        let block = Bytes(stored[Self.prefixByteCount...])
        return EncryptedBlock.open(block, key: key, number: 0, bound: header)
            .map(Decryption.plain) ?? .damaged
    }

    /// Derives an id that distinguishes keys without revealing anything about them.
    private static func id(of secret: Bytes) -> UInt64 {
        let digest = SecureBytes.authenticationCode(of: Bytes("id".utf8), key: secret)
        return digest.prefix(8).reduce(0) { $0 << 8 | UInt64($1) } | 1
    }
}
