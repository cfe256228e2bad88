// Keys with which the objects of a backup are encrypted.

import Cryptography
import KVBase
import ObjectStore

/// Master keys, of which each object's own key is derived. Several while they are exchanged: the last one encrypts, all of
/// them open what they have encrypted.
public struct ArchiveKeys: Sendable {
    private struct Master {
        var id: UInt64
        var secret: Bytes
    }

    private var masters: [Master] = []

    /// Nothing is encrypted.
    public static let none = ArchiveKeys()

    private init() {}

    public var isEmpty: Bool { masters.isEmpty }

    /// One key a line, 64 hexadecimal digits; empty lines and those that begin with `#` mean nothing.
    public init(text: String) throws(DatabaseError) {
        for (number, line) in text.split(separator: "\n", omittingEmptySubsequences: false)
            .enumerated()
        {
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

    /// Nil: nothing is encrypted.
    public init(file: String?) throws(DatabaseError) {
        guard let file else {
            self = .none
            return
        }
        do throws(DatabaseError) {
            let bytes = try DirectoryStore.read(file: file)
            try self.init(text: String(decoding: bytes, as: UTF8.self))
        } catch {
            throw DatabaseError(error.code, "data-backup.key = \"\(file)\": \(error.message)")
        }
    }

    /// A new line for such a file.
    public static func generate() -> String {
        HexText.encode(SecureRandom.bytes(EncryptedBlock.keyByteCount))
    }

    /// Of the key that encrypts; 0: none does.
    var newest: UInt64 { masters.last?.id ?? 0 }

    /// The key of one object; nil when its master key is not here.
    func key(_ id: UInt64, salt: Bytes) -> Bytes? {
        masters.last { $0.id == id }.map {
            SecureBytes.authenticationCode(of: salt, key: $0.secret)
        }
    }

    /// Tells keys apart, and nothing about them.
    private static func id(of secret: Bytes) -> UInt64 {
        let digest = SecureBytes.authenticationCode(of: Bytes("id".utf8), key: secret)
        return digest.prefix(8).reduce(0) { $0 << 8 | UInt64($1) } | 1
    }
}
