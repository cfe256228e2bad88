// Keys of certificates: ECDSA on the curve P-256, which every client library of the Redis protocol can check.

import COpenSSL
import KVBase

/// A private key. It is immutable, and therefore thread-safe.
public final class PrivateKey: @unchecked Sendable {
    /// The underlying OpenSSL `EVP_PKEY`.
    let key: OpaquePointer

    private init(taking key: OpaquePointer) { self.key = key }
    deinit { EVP_PKEY_free(key) }

    fileprivate static let curve = "prime256v1"

    public convenience init() {
        let context = checked(EVP_PKEY_CTX_new_from_name(nil, "EC", nil))
        defer { EVP_PKEY_CTX_free(context) }
        var key: OpaquePointer?
        let isMade =
            EVP_PKEY_keygen_init(context) == 1
            && EVP_PKEY_CTX_set_group_name(context, Self.curve) == 1
            && EVP_PKEY_generate(context, &key) == 1
        self.init(taking: checked(isMade ? key : nil))
    }

    /// Derives a key deterministically from a secret and a purpose, so that the key itself need not
    /// be stored. Reducing 384 bits modulo the curve's order avoids bias.
    public convenience init(derivedFrom secret: Bytes, for purpose: String) {
        let stream = [UInt8(1), 2].flatMap {
            SecureBytes.authenticationCode(of: Bytes(purpose.utf8) + [$0], key: secret)
        }
        let group = checked(EC_GROUP_new_by_curve_name(OBJ_txt2nid(Self.curve)))
        defer { EC_GROUP_free(group) }
        let context = checked(BN_CTX_new())
        defer { BN_CTX_free(context) }
        let number = checked(BN_bin2bn(stream, 48, nil))
        defer { BN_clear_free(number) }
        let below = checked(BN_dup(EC_GROUP_get0_order(group)))
        defer { BN_free(below) }
        let point = checked(EC_POINT_new(group))
        defer { EC_POINT_free(point) }
        var publicKey = Bytes(repeating: 0, count: 65)
        let isDerived =
            BN_sub_word(below, 1) == 1 && BN_div(nil, number, number, below, context) == 1
            && BN_add_word(number, 1) == 1
            && EC_POINT_mul(group, point, number, nil, nil, context) == 1
            && EC_POINT_point2oct(
                group, point, POINT_CONVERSION_UNCOMPRESSED, &publicKey, publicKey.count, context)
                == publicKey.count
        precondition(isDerived, "internal error: OpenSSL key arithmetic failed")
        self.init(
            taking: checked(
                rangekeeper_key_from_parts(Self.curve, number, publicKey, publicKey.count)))
    }

    /// Reads PEM, ignoring other text. Fails if there is no key that is readable without a
    /// password.
    public convenience init?(pem: Bytes) {
        // Without a function of ours OpenSSL asks for a password at the terminal.
        let key = readPEM(pem) { PEM_read_bio_PrivateKey($0, nil, { _, _, _, _ in -1 }, nil) }
        guard let key else { return nil }
        self.init(taking: key)
    }

    public var pem: Bytes {
        PEM.write { PEM_write_bio_PKCS8PrivateKey($0, key, nil, nil, 0, nil, nil) }
    }

    /// The public key, as SubjectPublicKeyInfo in DER.
    public var publicKey: Bytes { derBytes { i2d_PUBKEY(key, $0) } }

    /// A PKCS #10 request in DER, which proves that the requester has the key.
    public func signingRequest() -> Bytes {
        let request = checked(X509_REQ_new())
        defer { X509_REQ_free(request) }
        let isMade =
            X509_REQ_set_pubkey(request, key) == 1
            && X509_REQ_sign(request, key, digest(for: key)) > 0
        return derBytes { i2d_X509_REQ(checked(isMade ? request : nil), $0) }
    }

    public func sign(_ message: Bytes) -> Bytes {
        let context = checked(EVP_MD_CTX_new())
        defer { EVP_MD_CTX_free(context) }
        var count = 0
        guard EVP_DigestSignInit(context, nil, digest(for: key), nil, key) == 1,
            EVP_DigestSign(context, nil, &count, message, message.count) == 1
        else { fatalError("OpenSSL: \(openSSLReason())") }
        return Bytes(unsafeUninitializedCapacity: count) { buffer, written in
            guard EVP_DigestSign(context, buffer.baseAddress, &count, message, message.count) == 1
            else { fatalError("OpenSSL: \(openSSLReason())") }
            written = count
        }
    }
}

public enum SigningRequest {
    /// Returns the public key of a PKCS #10 request in DER; nil unless the request is validly self-signed and the key
    /// is on curve P-256. Other key types are refused because any client may send a request, and they can take far
    /// longer to check.
    public static func publicKey(_ der: Bytes) -> Bytes? {
        guard let request = readDER(der, { d2i_X509_REQ(nil, $0, $1) }, free: X509_REQ_free) else {
            return nil
        }
        defer { X509_REQ_free(request) }
        defer { ERR_clear_error() }
        guard let key = X509_REQ_get_pubkey(request) else { return nil }
        defer { EVP_PKEY_free(key) }
        var curve = [CChar](repeating: 0, count: PrivateKey.curve.utf8.count + 1)
        guard EVP_PKEY_get_group_name(key, &curve, curve.count, nil) == 1,
            curve.dropLast().elementsEqual(PrivateKey.curve.utf8.map { CChar($0) }),
            X509_REQ_verify(request, key) == 1
        else { return nil }
        return derBytes { i2d_PUBKEY(key, $0) }
    }
}

enum PEM {
    static func write(_ body: (OpaquePointer) -> Int32) -> Bytes {
        let target = checked(BIO_new(BIO_s_mem()))
        defer { BIO_free(target) }
        guard body(target) == 1 else { fatalError("OpenSSL: \(openSSLReason())") }
        let count = BIO_ctrl_pending(target)
        return Bytes(unsafeUninitializedCapacity: count) { buffer, written in
            written = Int(BIO_read(target, buffer.baseAddress, Int32(count)))
        }
    }
}
