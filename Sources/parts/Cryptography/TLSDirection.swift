// The keys of one direction of a TLS 1.3 connection (RFC 8446, sections 5.3, 7.2 and 7.3).

import COpenSSL
import KVBase
import RecordCipher

/// Seals or opens records with the key that the handshake agreed on, and those that follow from it.
final class TLSDirection {
    private let cipher: RecordCipher
    private let digest: OpaquePointer
    /// From which the present key was made, and the next secret is.
    private var secret: Bytes
    /// Of the first record under the present key.
    @exclusivity(unchecked) private var nonce: RecordCipher.Nonce = (0, 0)
    /// Records under the present key.
    @exclusivity(unchecked) private(set) var sequence: UInt64 = 0

    /// `session`: for the cipher that it agreed on. Throws when this system does not allow that one.
    init(_ session: OpaquePointer, secret: Bytes) throws(DatabaseError) {
        let suite = checked(SSL_get_current_cipher(session))
        let kind: RecordCipher.Kind =
            switch SSL_CIPHER_get_cipher_nid(suite) {
            case NID_aes_128_gcm: .aes128GCM
            case NID_aes_256_gcm: .aes256GCM
            case NID_chacha20_poly1305: .chacha20Poly1305
            default: preconditionFailure("no other cipher is offered")
            }
        cipher = try RecordCipher(kind)
        digest = checked(SSL_CIPHER_get_handshake_digest(suite))
        self.secret = secret
        precondition(secret.count == EVP_MD_get_size(digest), "a handshake tells its secrets")
        setKey()
    }

    // MARK: Keys

    /// Goes over to the next key.
    func renewKey() {
        secret = derive("traffic upd", byteCount: secret.count)
        setKey()
    }

    private func setKey() {
        cipher.setKey(derive("key", byteCount: cipher.keyBytes))
        nonce = derive("iv", byteCount: 12).withUnsafeBytes {
            (
                $0.loadUnaligned(as: UInt32.self),
                $0.loadUnaligned(fromByteOffset: 4, as: UInt64.self)
            )
        }
        sequence = 0
    }

    /// HKDF-Expand-Label without a context; no more than the digest has.
    private func derive(_ label: String, byteCount: Int) -> Bytes {
        let label = Bytes("tls13 \(label)".utf8)
        // The last byte numbers the part of the output, of which one is enough.
        let text = [0, UInt8(byteCount), UInt8(label.count)] + label + [0, 1]
        var output = Bytes(repeating: 0, count: Int(EVP_MAX_MD_SIZE))
        _ = checked(HMAC(digest, secret, Int32(secret.count), text, text.count, &output, nil))
        return Bytes(output.prefix(byteCount))
    }

    // MARK: Records

    /// Each record of a key has one of its own, so none opens in the place of another.
    private func nextNonce() -> RecordCipher.Nonce {
        defer { sequence += 1 }
        return (nonce.start, nonce.end ^ sequence.bigEndian)
    }

    /// These two as those of `RecordCipher`.
    func seal(_ record: UnsafeMutableRawBufferPointer) { cipher.seal(record, nextNonce()) }

    func open(_ record: UnsafeRawBufferPointer, into content: UnsafeMutableRawPointer) -> Bool {
        cipher.open(record, nextNonce(), into: content)
    }
}
