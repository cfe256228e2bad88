import COpenSSL
import KVBase

/// AES-256 in Galois/Counter Mode (NIST SP 800-38D), by OpenSSL: for data in storage that others can read.
public enum EncryptedBlock {
    public static let keyByteCount = 32
    /// The size of the authentication tag that encryption appends.
    public static let tagByteCount = 16
    private static let nonceByteCount = 12

    /// Encrypts nonempty `bytes`, and returns the ciphertext followed by the authentication tag. `number` is the nonce,
    /// and must be unique for this key. `bound` is additional authenticated data, which is needed to decrypt the block.
    public static func seal(_ bytes: Bytes, key: Bytes, number: UInt32, bound: Bytes) -> Bytes {
        precondition(key.count == keyByteCount && !bytes.isEmpty)
        let context = checked(EVP_CIPHER_CTX_new())
        defer { EVP_CIPHER_CTX_free(context) }
        let nonce = nonce(number)
        var sealed = Bytes(repeating: 0, count: bytes.count + tagByteCount)
        var count: Int32 = 0
        var isDone = EVP_EncryptInit_ex(context, EVP_aes_256_gcm(), nil, key, nonce) == 1
        isDone = isDone && EVP_EncryptUpdate(context, nil, &count, bound, Int32(bound.count)) == 1
        isDone =
            isDone && EVP_EncryptUpdate(context, &sealed, &count, bytes, Int32(bytes.count)) == 1
        let written = Int(count)
        sealed.withUnsafeMutableBytes { buffer in
            let end = buffer.baseAddress! + written
            isDone =
                isDone
                && EVP_EncryptFinal_ex(context, end.assumingMemoryBound(to: UInt8.self), &count)
                    == 1
            isDone =
                isDone
                && EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_GET_TAG, Int32(tagByteCount), end) == 1
        }
        guard isDone, written == bytes.count else {
            fatalError("OpenSSL encryption failed: \(openSSLReason())")
        }
        return sealed
    }

    /// Decrypts a block. Returns nil unless `seal` made it with the same `key`, `number` and `bound`, and it is
    /// unchanged.
    public static func open(_ sealed: Bytes, key: Bytes, number: UInt32, bound: Bytes) -> Bytes? {
        guard sealed.count > tagByteCount, key.count == keyByteCount else { return nil }
        let context = checked(EVP_CIPHER_CTX_new())
        defer { EVP_CIPHER_CTX_free(context) }
        let nonce = nonce(number)
        let content = Int32(sealed.count - tagByteCount)
        var tag = Bytes(sealed.suffix(tagByteCount))
        var bytes = Bytes(repeating: 0, count: Int(content))
        var count: Int32 = 0
        var rest: Int32 = 0
        var final = Bytes(repeating: 0, count: tagByteCount)
        guard EVP_DecryptInit_ex(context, EVP_aes_256_gcm(), nil, key, nonce) == 1,
            EVP_DecryptUpdate(context, nil, &count, bound, Int32(bound.count)) == 1,
            EVP_DecryptUpdate(context, &bytes, &count, sealed, content) == 1,
            EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_SET_TAG, Int32(tagByteCount), &tag) == 1,
            EVP_DecryptFinal_ex(context, &final, &rest) == 1, count == content
        else {
            _ = openSSLReason()
            return nil
        }
        return bytes
    }

    private static func nonce(_ number: UInt32) -> Bytes {
        withUnsafeBytes(of: number.littleEndian) { Bytes($0) }
            + Bytes(repeating: 0, count: nonceByteCount - 4)
    }
}
