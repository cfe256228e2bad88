// The ciphers of TLS 1.3 (RFC 5116, RFC 8446 section 5.2), from Libgcrypt: those of OpenSSL 3.0 look their parameters up by
// name for each record, which takes as long as a small record itself.

import CGcrypt
import KVBase

/// Seals and opens records: a header that is only proven, a body, and a tag. For one thread at a time.
public struct RecordCipher: ~Copyable {
    public enum Kind {
        case aes128GCM, aes256GCM, chacha20Poly1305
    }

    /// Its 12 bytes, as they lie in memory.
    public typealias Nonce = (start: UInt32, end: UInt64)

    @inlinable public static var headerBytes: Int { 5 }
    @inlinable public static var tagBytes: Int { 16 }

    private static let isStarted = rangekeeper_gcrypt_start()

    public let keyBytes: Int
    private let cipher: gcry_cipher_hd_t

    /// Throws when this system does not allow that kind.
    public init(_ kind: Kind) throws(DatabaseError) {
        let (algorithm, mode) =
            switch kind {
            case .aes128GCM: (GCRY_CIPHER_AES, GCRY_CIPHER_MODE_GCM)
            case .aes256GCM: (GCRY_CIPHER_AES256, GCRY_CIPHER_MODE_GCM)
            case .chacha20Poly1305: (GCRY_CIPHER_CHACHA20, GCRY_CIPHER_MODE_POLY1305)
            }
        var opened: gcry_cipher_hd_t?
        guard Self.isStarted,
            gcry_cipher_open(&opened, Int32(algorithm.rawValue), Int32(mode.rawValue), 0) == 0,
            let opened
        else { throw DatabaseError(.refused, "Libgcrypt does not offer \(kind) here") }
        cipher = opened
        keyBytes = gcry_cipher_get_algo_keylen(Int32(algorithm.rawValue))
    }

    deinit { gcry_cipher_close(cipher) }

    /// Precondition: it has `keyBytes`.
    public func setKey(_ key: Bytes) { require(gcry_cipher_setkey(cipher, key, key.count)) }

    /// In place: `record` has its header, its body, and room for the tag. No nonce may be used twice with one key.
    public func seal(_ record: UnsafeMutableRawBufferPointer, _ nonce: Nonce) {
        let body = record.baseAddress! + Self.headerBytes
        let count = record.count - Self.headerBytes - Self.tagBytes
        begin(record.baseAddress!, nonce)
        require(gcry_cipher_encrypt(cipher, body, count, nil, 0))
        require(gcry_cipher_gettag(cipher, body + count, Self.tagBytes))
    }

    /// Writes the body to `content`, which does not overlap it. False: it was not sealed with this key and nonce, and what
    /// was written means nothing.
    public func open(
        _ record: UnsafeRawBufferPointer, _ nonce: Nonce, into content: UnsafeMutableRawPointer
    ) -> Bool {
        let body = record.baseAddress! + Self.headerBytes
        let count = record.count - Self.headerBytes - Self.tagBytes
        begin(record.baseAddress!, nonce)
        require(gcry_cipher_decrypt(cipher, content, count, body, count))
        return gcry_cipher_checktag(cipher, body + count, Self.tagBytes) == 0
    }

    private func begin(_ header: UnsafeRawPointer, _ nonce: Nonce) {
        // Without the 4 bytes in front there would be a gap between its parts.
        withUnsafeBytes(of: (UInt32(0), nonce.start, nonce.end)) {
            require(gcry_cipher_setiv(cipher, $0.baseAddress! + 4, $0.count - 4))
        }
        require(gcry_cipher_authenticate(cipher, header, Self.headerBytes))
    }

    /// Nothing may leave that is not sealed as it should be.
    private func require(_ status: gcry_error_t) {
        guard status == 0 else {
            fatalError("Libgcrypt: \(String(cString: gcry_strerror(status)))")
        }
    }
}
