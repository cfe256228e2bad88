// What the handshake of a TLS session reads from and writes to, in the place of a socket.

import COpenSSL
import KVBase

/// OpenSSL's own memory would copy all bytes once more, and keep for each connection as much as the most that it ever
/// held. Behind a pointer, which OpenSSL has too.
struct TLSWire {
    /// What came and was not read yet; valid while `TLSSession.receive` runs.
    var incoming = UnsafeRawBufferPointer(start: nil, count: 0)
    /// What is to be sent.
    private var outgoing: Bytes = []
    /// From which the keys behind the handshake are made, by who seals with them.
    private var secrets: (client: Bytes, server: Bytes) = ([], [])

    mutating func append(_ bytes: Bytes) { outgoing += bytes }

    mutating func take() -> Bytes {
        defer { outgoing = [] }
        return outgoing
    }

    mutating func takeSecrets() -> (client: Bytes, server: Bytes) {
        defer { secrets = ([], []) }
        return secrets
    }

    /// Has the sessions of a context tell their secrets, each to its own wire only.
    static func hearSecrets(of context: OpaquePointer) {
        // `CLIENT_TRAFFIC_SECRET_0`, a number of the session, and the secret, both in hexadecimal digits.
        SSL_CTX_set_keylog_callback(context) { session, line in
            let words = String(cString: line!).split(separator: " ")
            let secret = (try? HexText.decode(String(words[2]))) ?? []
            let wire = TLSWire.behind(SSL_get_rbio(session))
            switch words[0] {
            case "CLIENT_TRAFFIC_SECRET_0": wire.pointee.secrets.client = secret
            case "SERVER_TRAFFIC_SECRET_0": wire.pointee.secrets.server = secret
            default: break
            }
        }
    }

    /// For `SSL_set_bio`, which keeps it. The wire must live as long as the session.
    static func makeBIO(_ wire: UnsafeMutablePointer<TLSWire>) -> OpaquePointer {
        let bio = checked(BIO_new(method))
        BIO_set_data(bio, wire)
        BIO_set_init(bio, 1)
        return bio
    }

    private static func behind(_ bio: OpaquePointer?) -> UnsafeMutablePointer<TLSWire> {
        BIO_get_data(bio).assumingMemoryBound(to: TLSWire.self)
    }

    /// Made once, never changed.
    nonisolated(unsafe) private static let method: OpaquePointer = {
        let method = checked(BIO_meth_new(BIO_TYPE_SOURCE_SINK, "bytes"))
        BIO_meth_set_read(method) { bio, target, count in
            let wire = behind(bio)
            BIO_clear_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
            let incoming = wire.pointee.incoming
            let taken = min(Int(count), incoming.count)
            guard taken > 0, let target else {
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
