import COpenSSL
import KVBase

/// Stores passwords as scrypt hashes (RFC 7914), which make every guess as costly as a login.
public enum Password {
    private static let costBits: UInt8 = 14
    /// The highest accepted cost, which takes 32 MiB for each password check.
    private static let costBitsMax: UInt8 = 15
    private static let blockSize: UInt64 = 8
    private static let saltByteCount = 16
    private static let hashByteCount = 32
    /// The memory limit passed to scrypt, which leaves a margin above what the highest cost needs.
    private static let memoryMax: UInt64 = 64 << 20

    /// Hashes a password into a verifier: the cost (1 byte), a salt (16) and the hash (32). It takes about 50 ms and 16
    /// MiB, so never call it on an event loop.
    public static func verifier(of password: Bytes) -> Bytes {
        let salt = SecureRandom.bytes(saltByteCount)
        return [costBits] + salt + hash(password, salt, costBits)
    }

    public static func isVerifier(_ bytes: Bytes) -> Bool {
        bytes.count == 1 + saltByteCount + hashByteCount && (1...costBitsMax).contains(bytes[0])
    }

    /// Returns whether the password matches `verifier`, a stored hash. For a well-formed verifier this takes as long as
    /// hashing, whatever the result.
    public static func matches(_ password: Bytes, _ verifier: Bytes) -> Bool {
        guard isVerifier(verifier) else { return false }
        let (bits, salt) = (verifier[0], Bytes(verifier[1...saltByteCount]))
        return SecureBytes.areEqual(
            hash(password, salt, bits), Bytes(verifier.suffix(hashByteCount)))
    }

    private static func hash(_ password: Bytes, _ salt: Bytes, _ bits: UInt8) -> Bytes {
        Bytes(unsafeUninitializedCapacity: hashByteCount) { buffer, written in
            let status = password.withUnsafeBytes { raw in
                // Pass a non-null pointer even for an empty password, since OpenSSL treats null as a parameter check.
                let start = raw.bindMemory(to: CChar.self).baseAddress
                return withUnsafePointer(to: CChar(0)) { nothing in
                    EVP_PBE_scrypt(
                        start ?? nothing, raw.count, salt, salt.count, 1 << UInt64(bits), blockSize,
                        1, memoryMax, buffer.baseAddress, hashByteCount)
                }
            }
            guard status == 1 else { fatalError("OpenSSL: scrypt: \(openSSLReason())") }
            written = hashByteCount
        }
    }
}
