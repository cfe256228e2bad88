import COpenSSL
import KVBase

/// SHA-1 (FIPS 180-4), by OpenSSL: for the names of scripts and `redis.sha1hex`, not for security.
public enum SHA1 {
    public static let byteCount = 20

    public static func digest(_ bytes: UnsafeRawBufferPointer) -> Bytes {
        var digest = Bytes(repeating: 0, count: byteCount)
        _ = EVP_Digest(bytes.baseAddress, bytes.count, &digest, nil, EVP_sha1(), nil)
        return digest
    }

    public static func digest(_ bytes: Bytes) -> Bytes {
        bytes.withUnsafeBytes { digest($0) }
    }
}
