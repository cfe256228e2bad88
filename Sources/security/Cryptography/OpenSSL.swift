import COpenSSL
import KVBase

/// Returns the newest reason in this thread's OpenSSL error queue, and clears the queue.
func openSSLReason() -> String {
    var reason = "no reason given"
    while true {
        let code = ERR_get_error()
        guard code != 0 else { return reason }
        if let text = ERR_reason_error_string(code) { reason = String(cString: text) }
    }
}

/// Unwraps the result of an OpenSSL call that can fail only for lack of memory or of a standard algorithm. Crashes the
/// process if it is nil.
func checked<Value>(_ value: Value?) -> Value {
    guard let value else { fatalError("OpenSSL: \(openSSLReason())") }
    return value
}

/// Returns the hash algorithm to use in signatures with `key`: SHA-256, or nil if the key's algorithm has its own hash,
/// like Ed25519.
func digest(for key: OpaquePointer?) -> OpaquePointer? {
    defer { ERR_clear_error() }
    var usual: Int32 = 0
    return EVP_PKEY_get_default_digest_nid(key, &usual) > 0 ? EVP_sha256() : nil
}

/// Returns the DER that `encode`, an `i2d_...` function, writes.
func derBytes(_ encode: (UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>?) -> Int32) -> Bytes {
    let count = Int(encode(nil))
    precondition(count > 0, "internal error: OpenSSL cannot serialize its own object")
    return Bytes(unsafeUninitializedCapacity: count) { buffer, written in
        var place = buffer.baseAddress
        written = Int(encode(&place))
    }
}

/// Parses DER with `read`, a `d2i_...` function. Returns nil if parsing fails or leaves trailing bytes, and then passes
/// any result to `free`.
func readDER<Value>(
    _ bytes: Bytes, _ read: (UnsafeMutablePointer<UnsafePointer<UInt8>?>, Int) -> Value?,
    free: (Value) -> Void
) -> Value? {
    bytes.withUnsafeBufferPointer { buffer in
        guard let start = buffer.baseAddress else { return nil }
        var place: UnsafePointer<UInt8>? = start
        ERR_clear_error()
        let value = read(&place, buffer.count)
        ERR_clear_error()
        guard place == start + buffer.count else {
            if let value { free(value) }
            return nil
        }
        return value
    }
}

/// Calls `read` with an OpenSSL BIO that reads `pem` in place, and returns its result. Returns nil if the BIO cannot be
/// created, as when `pem` is too large.
func readPEM<Value>(_ pem: Bytes, _ read: (_ source: OpaquePointer) -> Value?) -> Value? {
    pem.withUnsafeBufferPointer { buffer in
        guard let count = Int32(exactly: buffer.count),
            let source = BIO_new_mem_buf(buffer.baseAddress, count)
        else { return nil }
        defer { BIO_free(source) }
        ERR_clear_error()
        defer { ERR_clear_error() }
        return read(source)
    }
}
