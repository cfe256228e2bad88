// TLS 1.3 (RFC 8446): one connection, as bytes in and bytes out. It knows no socket. OpenSSL does the handshake, and
// `TLSRecords` what follows.

import COpenSSL
import KVBase

/// For one thread at a time. Whatever a call did, `output` may have something to send afterwards: also receiving makes
/// answers.
public final class TLSSession {
    private let session: OpaquePointer
    private let context: TLSContext
    private let wire: UnsafeMutablePointer<TLSWire>
    /// Nil until the handshake is done. Who has sent all `output` may go on with these alone, which costs less.
    public private(set) var records: TLSRecords?
    private var hasReceived = false

    /// Both sides have proven what they had to, and plain bytes can be sent.
    public var isEstablished: Bool { records != nil }
    /// The other side said that nothing more comes. A connection that ends without this was cut.
    public var hasPeerEnded: Bool { records?.hasPeerEnded ?? false }

    /// The most that a session keeps of what it received: a record that has not come whole.
    public static let keptBytesMax = 17 << 10

    /// `host`: what the other side's certificate must name, where the context does not say it.
    public init(_ context: TLSContext, host: String? = nil) {
        self.context = context
        ERR_clear_error()
        session = checked(SSL_new(context.context))
        wire = .allocate(capacity: 1)
        wire.initialize(to: TLSWire())
        let bio = TLSWire.makeBIO(wire)
        SSL_set_bio(session, bio, bio)
        switch context.side {
        case .dials, .dialsAnybody: SSL_set_connect_state(session)
        case .accepts: SSL_set_accept_state(session)
        }
        if let host = host ?? context.host {
            guard rangekeeper_tls_set_host(session, host) == 1 else {
                fatalError("OpenSSL: \(openSSLReason())")
            }
        }
    }

    deinit {
        SSL_free(session)
        wire.deinitialize(count: 1)
        wire.deallocate()
    }

    /// Whether a side that dialled begins TLS with these bytes; nil when they are too few to tell. No frame begins so, nor
    /// does a command of the Redis protocol.
    public static func isBegun(by bytes: Bytes) -> Bool? {
        guard bytes.first == TLSRecords.Kind.handshake else { return bytes.isEmpty ? nil : false }
        guard bytes.count >= 3 else { return nil }
        return bytes[1] == 3 && (1...4).contains(bytes[2])
    }

    /// Of the other side, when it has proven one.
    public var peerCertificate: Certificate? {
        guard context.checksPeer || context.fingerprint != nil,
            let certificate = SSL_get1_peer_certificate(session)
        else { return nil }
        return Certificate(taking: certificate)
    }

    /// For the side that dials: all that the other one showed, its own certificate first. Not proven where the context
    /// takes every certificate.
    public var peerChain: [Certificate] {
        guard let chain = SSL_get_peer_cert_chain(session) else { return [] }
        return (0..<OPENSSL_sk_num(chain)).compactMap { place in
            guard let value = OPENSSL_sk_value(chain, place) else { return nil }
            let certificate = OpaquePointer(value)
            X509_up_ref(certificate)
            return Certificate(taking: certificate)
        }
    }

    /// A value that only the two sides of this session know (RFC 8446, section 7.5): what is signed over it was meant for
    /// this one. Precondition: `isEstablished`.
    public func binding() -> Bytes {
        let label = "EXPORTER-rangekeeper"
        return Bytes(unsafeUninitializedCapacity: SHA256.byteCount) { buffer, written in
            let status = SSL_export_keying_material(
                session, buffer.baseAddress, SHA256.byteCount, label, label.utf8.count, nil, 0, 0)
            guard status == 1 else { fatalError("OpenSSL: \(openSSLReason())") }
            written = SHA256.byteCount
        }
    }

    /// The side that dials begins; the other one has nothing to say before it received something.
    public func begin() throws(DatabaseError) { try handshake() }

    /// Takes what came. `plain` gets the bytes that were in it, in as few pieces as `buffer` allows, valid during the call
    /// only, and answers whether it wants more: it may have closed the connection. `bytes` may lie in `buffer`, behind
    /// its first `keptBytesMax`: what is written there was read before.
    ///
    /// Throws `.unauthenticated` when the other side, or this one, is not accepted, and `.malformed` for what is no TLS.
    /// Precondition: `buffer` has room for `keptBytesMax` at least.
    public func receive(
        _ bytes: UnsafeRawBufferPointer, into buffer: UnsafeMutableRawBufferPointer,
        _ plain: (UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        if let records { return try records.receive(bytes, into: buffer, plain) }
        guard let first = bytes.first else { return }
        guard hasReceived || first == TLSRecords.Kind.handshake || first == TLSRecords.Kind.alert
        else { throw DatabaseError(.malformed, "the other side speaks plain text") }
        hasReceived = true
        wire.pointee.incoming = bytes
        defer { wire.pointee.incoming = UnsafeRawBufferPointer(start: nil, count: 0) }
        try handshake()
        // OpenSSL does not read ahead.
        let rest = wire.pointee.incoming
        try records?.receive(rest, into: buffer, plain)
    }

    /// Precondition: `isEstablished`.
    public func send(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        guard let records else { preconditionFailure("nothing is sent within the handshake") }
        wire.pointee.append(try records.seal(bytes))
    }

    /// Says that nothing more comes.
    public func end() { records?.end() }

    /// Takes what is to be sent to the other side; empty when there is nothing.
    public func output() -> Bytes { wire.pointee.take() + (records?.takeLastWord() ?? []) }

    private func handshake() throws(DatabaseError) {
        ERR_clear_error()
        let status = SSL_do_handshake(session)
        guard status == 1 else {
            if let error = error(of: status) { throw error }
            return
        }
        try checkFingerprint()
        records = try TLSRecords(session, secrets: wire.pointee.takeSecrets())
        SSL_free_buffers(session)
    }

    private func checkFingerprint() throws(DatabaseError) {
        guard let fingerprint = context.fingerprint else { return }
        let chain = peerChain
        guard let own = chain.first,
            chain.contains(where: {
                SHA256.digest($0.publicKey) == fingerprint && own.isSigned(by: $0)
            })
        else {
            throw DatabaseError(
                .unauthenticated, "the other side belongs to another cluster: its authority differs"
            )
        }
    }

    /// Nil when nothing but more bytes is needed.
    private func error(of status: Int32) -> DatabaseError? {
        switch SSL_get_error(session, status) {
        case SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE: return nil
        case SSL_ERROR_ZERO_RETURN:
            return DatabaseError(.unavailable, "closed by the peer in the TLS handshake")
        default:
            let verdict = SSL_get_verify_result(session)
            // Behind an offset OpenSSL has the alerts of the other side, one byte each.
            let isAlert = (0...255).contains(
                ERR_GET_REASON(ERR_peek_last_error()) - SSL_AD_REASON_OFFSET)
            let reason = openSSLReason()
            if context.checksPeer, verdict != Int(X509_V_OK) {
                let isOfTime = [X509_V_ERR_CERT_HAS_EXPIRED, X509_V_ERR_CERT_NOT_YET_VALID]
                    .contains { Int($0) == verdict }
                return DatabaseError(
                    .unauthenticated,
                    "the certificate of the other side is not accepted: "
                        + String(cString: X509_verify_cert_error_string(verdict))
                        + (isOfTime ? ", by this machine's clock" : ""))
            }
            guard isAlert else { return DatabaseError(.malformed, "no TLS connection: \(reason)") }
            return .endOfTLS(because: reason)
        }
    }
}
