import COpenSSL
import KVBase

/// MD5 (RFC 1321), by OpenSSL: for the header Content-MD5 only, which detects corruption but not tampering.
public enum MD5 {
    /// Returns the digest, or nil if the system's OpenSSL policy forbids MD5.
    public static func digest(_ bytes: Bytes) -> Bytes? {
        var digest = Bytes(repeating: 0, count: 16)
        guard EVP_Digest(bytes, bytes.count, &digest, nil, EVP_md5(), nil) == 1 else { return nil }
        return digest
    }
}
