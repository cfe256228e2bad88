import COpenSSL
import KVBase

/// The input and output buffers behind a `TLSSession`'s BIO, OpenSSL's I/O abstraction, which reaches them by pointer.
/// OpenSSL's own memory BIO would copy all bytes again, and keep each connection's peak size.
struct TLSWire {
    /// The received bytes that OpenSSL has not read yet. They are valid only while `TLSSession.receive` runs.
    var incoming = UnsafeRawBufferPointer(start: nil, count: 0)
    /// The encrypted bytes to send.
    private var outgoing: Bytes = []
    /// The number of TLS KeyUpdate messages found in the current read.
    private var keyUpdates = 0
    /// Why the connection must end although OpenSSL would continue it.
    private(set) var violation: String?

    /// The most key updates accepted per read, since one costs the receiver far more than data of the same size.
    private static let keyUpdatesMax = 64

    mutating func beginRead(_ bytes: UnsafeRawBufferPointer) { (incoming, keyUpdates) = (bytes, 0) }

    /// Reserves `count` bytes of output if none is pending, which avoids reallocations while one large write is split
    /// into records.
    mutating func reserve(_ count: Int) {
        if outgoing.isEmpty { outgoing.reserveCapacity(count) }
    }

    mutating func take() -> Bytes {
        defer { outgoing = [] }
        return outgoing
    }

    /// Makes the context's sessions set `violation` if the peer sends too many key updates, or tries to renegotiate.
    static func observeMessages(of context: OpaquePointer) {
        SSL_CTX_set_msg_callback(context) { isSent, _, type, start, count, session, _ in
            guard type == SSL3_RT_HANDSHAKE || type == SSL3_RT_ALERT, count >= 2 else { return }
            let message = UnsafeRawBufferPointer(start: start, count: count)
            let wire = TLSWire.behind(SSL_get_rbio(session))
            if isSent == 0, type == SSL3_RT_HANDSHAKE, message[0] == SSL3_MT_KEY_UPDATE {
                wire.pointee.keyUpdates += 1
                if wire.pointee.keyUpdates > TLSWire.keyUpdatesMax {
                    wire.pointee.violation = "too many TLS key updates at once"
                }
            } else if isSent == 1, type == SSL3_RT_ALERT, message[1] == SSL_AD_NO_RENEGOTIATION {
                // OpenSSL only warns, once per attempt: a peer that never reads would fill the write queue.
                wire.pointee.violation = "TLS renegotiation is not supported"
            }
        }
    }

    /// Creates a BIO for `SSL_set_bio`, which takes ownership of it. The wire must live as long as the session.
    static func makeBIO(_ wire: UnsafeMutablePointer<TLSWire>) -> OpaquePointer {
        let bio = checked(BIO_new(method))
        BIO_set_data(bio, wire)
        BIO_set_init(bio, 1)
        return bio
    }

    private static func behind(_ bio: OpaquePointer?) -> UnsafeMutablePointer<TLSWire> {
        BIO_get_data(bio).assumingMemoryBound(to: TLSWire.self)
    }

    /// The BIO's callbacks, which are created once and never changed.
    nonisolated(unsafe) private static let method: OpaquePointer = {
        let method = checked(BIO_meth_new(BIO_TYPE_SOURCE_SINK, "bytes"))
        BIO_meth_set_read(method) { bio, target, count in
            let wire = behind(bio)
            BIO_clear_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
            let incoming = wire.pointee.incoming
            let taken = min(Int(count), incoming.count)
            guard taken > 0, let target, case nil = wire.pointee.violation else {
                BIO_set_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
                return -1
            }
            UnsafeMutableRawPointer(target).copyMemory(
                from: incoming.baseAddress!, byteCount: taken)
            wire.pointee.incoming = UnsafeRawBufferPointer(rebasing: incoming[taken...])
            return Int32(taken)
        }
        BIO_meth_set_write(method) { bio, source, count in
            BIO_clear_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
            guard let source else { return 0 }
            behind(bio).pointee.outgoing.append(
                contentsOf: UnsafeRawBufferPointer(start: source, count: Int(count)))
            return count
        }
        BIO_meth_set_ctrl(method) { _, command, _, _ in command == BIO_CTRL_FLUSH ? 1 : 0 }
        return method
    }()
}
