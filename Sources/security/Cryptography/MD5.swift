// MD5 (RFC 1321), by OpenSSL: for the header Content-MD5 only, which shows mistakes and no malice.

import COpenSSL
import KVBase

public enum MD5 {
    /// Nil where the system's OpenSSL is not allowed to make one.
    public static func digest(_ bytes: Bytes) -> Bytes? {
        var digest = Bytes(repeating: 0, count: 16)
        guard EVP_Digest(bytes, bytes.count, &digest, nil, EVP_md5(), nil) == 1 else { return nil }
        return digest
    }
}
