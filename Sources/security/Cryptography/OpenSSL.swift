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

/// Unwraps a result that can fail only for lack of memory or of a standard algorithm.
func checked<Value>(_ value: Value?) -> Value {
    guard let value else { fatalError("OpenSSL: \(openSSLReason())") }
    return value
}

/// The hash with which a key signs: SHA-256, unless the algorithm has its own, like Ed25519.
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

/// Reads DER with a `d2i_...` function. If bytes remain, it frees the result and returns nil.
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

/// Lets `read` parse PEM, or returns nil if that is too large. OpenSSL reads the bytes in place.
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
