import COpenSSL
import KVBase

public enum SecureRandom {
    public static func bytes(_ count: Int) -> Bytes {
        Bytes(unsafeUninitializedCapacity: count) { buffer, written in
            guard RAND_bytes(buffer.baseAddress, Int32(count)) == 1 else {
                fatalError("OpenSSL cannot generate random bytes: \(openSSLReason())")
            }
            written = count
        }
    }

    public static func number() -> UInt64 {
        bytes(8).reduce(0) { $0 << 8 | UInt64($1) }
    }
}

/// Comparison and authentication of secret bytes.
public enum SecureBytes {
    /// Compares in constant time, so that timing does not reveal where the bytes differ.
    public static func areEqual(_ a: Bytes, _ b: Bytes) -> Bool {
        a.count == b.count && CRYPTO_memcmp(a, b, a.count) == 0
    }

    /// HMAC with SHA-256 (RFC 2104).
    public static func authenticationCode(of message: Bytes, key: Bytes) -> Bytes {
        Bytes(unsafeUninitializedCapacity: SHA256.byteCount) { buffer, written in
            var count: UInt32 = 0
            _ = checked(
                HMAC(
                    EVP_sha256(), key, Int32(key.count), message, message.count, buffer.baseAddress,
                    &count))
            written = Int(count)
        }
    }
}
