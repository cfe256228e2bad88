// What OpenSSL says when it refuses.

import COpenSSL
import KVBase

/// The newest reason in the thread's queue of errors, which is empty afterwards.
func openSSLReason() -> String {
    var reason = "no reason given"
    while true {
        let code = ERR_get_error()
        guard code != 0 else { return reason }
        if let text = ERR_reason_error_string(code) { reason = String(cString: text) }
    }
}

/// What cannot fail but for want of memory, or of an algorithm that every OpenSSL has.
func checked<Value>(_ value: Value?) -> Value {
    guard let value else { fatalError("OpenSSL: \(openSSLReason())") }
    return value
}

/// Over which hash a key signs: SHA-256, but for kinds that have their own way, as Ed25519 does.
func digest(for key: OpaquePointer?) -> OpaquePointer? {
    defer { ERR_clear_error() }
    var usual: Int32 = 0
    return EVP_PKEY_get_default_digest_nid(key, &usual) > 0 ? EVP_sha256() : nil
}

/// The DER form that `encode` writes, as the functions `i2d_...` do.
func derBytes(_ encode: (UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>?) -> Int32) -> Bytes {
    let count = Int(encode(nil))
    precondition(count > 0, "internal error: OpenSSL cannot serialize its own object")
    return Bytes(unsafeUninitializedCapacity: count) { buffer, written in
        var place = buffer.baseAddress
        written = Int(encode(&place))
    }
}

/// Reads DER with one of the functions `d2i_...`; nil unless all of it was read. `free`: what was read in vain.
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

/// Has `read` take from PEM; nil for too much of it. OpenSSL reads where the bytes lie for as long as the source lives.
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
