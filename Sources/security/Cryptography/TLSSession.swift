import COpenSSL
import KVBase

/// One OpenSSL TLS session that takes and returns bytes instead of using a socket, for one thread at a time. After any
/// call, even one that receives, `output` may have bytes to send.
public final class TLSSession {
    private let session: OpaquePointer
    private let context: TLSContext
    private let wire: UnsafeMutablePointer<TLSWire>

    // Every request uses these, and no access overlaps a callback, so the exclusivity checks are off.
    @exclusivity(unchecked) private var hasReceived = false
    /// This side has sent its close_notify alert.
    @exclusivity(unchecked) private var hasEnded = false
    /// The fatal error, after which OpenSSL must not be asked to read, write or shut down.
    @exclusivity(unchecked) private var failure: DatabaseError?
    /// The number of TLS records sent since this side last updated its keys.
    @exclusivity(unchecked) var recordsSent = 0
    /// The handshake is complete, and data can be sent.
    @exclusivity(unchecked) public private(set) var isEstablished = false
    /// Whether the peer has sent close_notify. A connection that ends without it was truncated.
    @exclusivity(unchecked) public private(set) var hasPeerEnded = false

    /// The number of TLS records after which the keys are updated. AES-GCM allows 2^24.5 records per key (RFC 8446,
    /// 5.5), and OpenSSL does not enforce that limit.
    static let recordsPerKey = 1 << 23
    private static let recordBytesMax = 16 << 10
    /// The most bytes that encryption adds to a record: the header, nonce and tag of TLS 1.2.
    private static let recordOverheadMax = 5 + 8 + 16
    /// The most received bytes that a session buffers, which is one incomplete record.
    public static let bufferedBytesMax = 17 << 10

    /// `host` is the name that the peer's certificate must have, unless the context specifies one.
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

    /// Whether a connection's first bytes start a TLS handshake; nil if they are too few to tell. No RPC frame and no
    /// Redis command begins that way.
    public static func isBegun(by bytes: Bytes) -> Bool? {
        guard bytes.first == UInt8(SSL3_RT_HANDSHAKE) else { return bytes.isEmpty ? nil : false }
        guard bytes.count >= 3 else { return nil }
        return bytes[1] == 3 && (1...4).contains(bytes[2])
    }

    /// The peer's verified certificate, if it presented one.
    public var peerCertificate: Certificate? {
        guard context.checksPeer || context.fingerprint != nil,
            let certificate = SSL_get1_peer_certificate(session)
        else { return nil }
        return Certificate(taking: certificate)
    }

    /// For a client, the server's whole chain, leaf first. It is unverified with `dialsAnybody`.
    public var peerChain: [Certificate] {
        guard let chain = SSL_get_peer_cert_chain(session) else { return [] }
        return (0..<OPENSSL_sk_num(chain)).compactMap { index in
            guard let value = OPENSSL_sk_value(chain, index) else { return nil }
            let certificate = OpaquePointer(value)
            X509_up_ref(certificate)
            return Certificate(taking: certificate)
        }
    }

    /// Returns a secret that only the two sides of this session share (RFC 8446, section 7.5). Signing it binds a
    /// signature to the session. The session must be established.
    public func binding() -> Bytes {
        let label = "EXPORTER-rangekeeper"
        return Bytes(unsafeUninitializedCapacity: SHA256.byteCount) { buffer, written in
            let status = SSL_export_keying_material(
                session, buffer.baseAddress, SHA256.byteCount, label, label.utf8.count, nil, 0, 0)
            guard status == 1 else { fatalError("OpenSSL: \(openSSLReason())") }
            written = SHA256.byteCount
        }
    }

    /// Starts a client's handshake. A server sends nothing until it has received something.
    public func begin() throws(DatabaseError) { try handshake() }

    /// Decrypts received bytes into `buffer`, advancing the handshake first if needed. `plain` gets the plaintext,
    /// valid only during the call, and returns whether it wants more. `bytes` may lie within `buffer`, after its first
    /// `bufferedBytesMax` bytes, since input is always read before it is overwritten.
    ///
    /// Throws `.unauthenticated` if either side rejects the other, and `.malformed` if the input is not valid TLS.
    /// Precondition: `buffer` has at least `bufferedBytesMax` bytes.
    public func receive(
        _ bytes: UnsafeRawBufferPointer, into buffer: UnsafeMutableRawBufferPointer,
        _ plain: (UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        if let failure { throw failure }
        guard let first = bytes.first, !hasPeerEnded else { return }
        guard hasReceived || first == SSL3_RT_HANDSHAKE || first == SSL3_RT_ALERT
        else { throw DatabaseError(.malformed, "the peer speaks plain text, not TLS") }
        hasReceived = true
        wire.pointee.beginRead(bytes)
        defer { wire.pointee.incoming = UnsafeRawBufferPointer(start: nil, count: 0) }
        if !isEstablished { try handshake() }
        guard isEstablished else { return }
        while true {
            // Data that precedes an error is still delivered.
            let count = read(into: buffer)
            if count > 0, !plain(UnsafeRawBufferPointer(rebasing: buffer[..<count])) { return }
            if let failure { throw failure }
            if count < buffer.count { return }
        }
    }

    /// Decrypts until `buffer` is full, the input is used up, or `failure` is set. Returns the number of bytes.
    private func read(into buffer: UnsafeMutableRawBufferPointer) -> Int {
        var filled = 0
        // A read that finds nothing costs as much as a small record.
        while filled < buffer.count, !wire.pointee.incoming.isEmpty || SSL_has_pending(session) == 1
        {
            var count = 0
            clearErrors()
            let status = SSL_read_ex(
                session, buffer.baseAddress! + filled, buffer.count - filled, &count)
            if let violation = wire.pointee.violation {
                failure = DatabaseError(.malformed, "TLS connection failed: \(violation)")
                break
            }
            guard status == 1 else {
                hasPeerEnded = SSL_get_error(session, status) == SSL_ERROR_ZERO_RETURN
                if !hasPeerEnded { failure = error(of: status) }
                break
            }
            filled += count
        }
        return filled
    }

    /// Encrypts `bytes` into the output. The session must be established.
    public func send(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        precondition(isEstablished, "cannot send data during the TLS handshake")
        if let failure { throw failure }
        guard !hasEnded else { throw DatabaseError(.unavailable, "the TLS session has ended") }
        guard !bytes.isEmpty else { return }
        if recordsSent >= Self.recordsPerKey { updateKeys(ofBothSides: true) }
        let records = (bytes.count + Self.recordBytesMax - 1) / Self.recordBytesMax
        recordsSent += records
        wire.pointee.reserve(bytes.count + records * Self.recordOverheadMax)
        var count = 0
        clearErrors()
        // Partial writes are off, and the wire takes any amount.
        let status = SSL_write_ex(session, bytes.baseAddress, bytes.count, &count)
        guard status != 1 else { return }
        let error =
            error(of: status)
            ?? DatabaseError(.malformed, "TLS connection failed: a handshake message is incomplete")
        failure = error
        throw error
    }

    /// Sends a KeyUpdate message, which with `ofBothSides` asks the peer to update its keys too. Does nothing in TLS
    /// 1.2, which has no such message.
    func updateKeys(ofBothSides: Bool) {
        let type = ofBothSides ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED
        guard SSL_version(session) >= TLS1_3_VERSION, SSL_key_update(session, type) == 1,
            SSL_do_handshake(session) == 1
        else { return }
        recordsSent = 0
    }

    /// Sends close_notify.
    public func end() {
        guard isEstablished, !hasEnded, case nil = failure else { return }
        hasEnded = true
        SSL_shutdown(session)
        clearErrors()
    }

    /// Removes and returns the bytes to send to the peer, which may be empty.
    public func output() -> Bytes { wire.pointee.take() }

    /// Empties OpenSSL's error queue, as `SSL_get_error` needs before each call. Checking first is cheaper than
    /// clearing.
    private func clearErrors() {
        if ERR_peek_error() != 0 { ERR_clear_error() }
    }

    private func handshake() throws(DatabaseError) {
        clearErrors()
        let status = SSL_do_handshake(session)
        guard status == 1 else {
            failure = error(of: status)
            if let failure { throw failure }
            return
        }
        try checkFingerprint()
        isEstablished = true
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
                .unauthenticated, "the peer belongs to another cluster: its CA differs"
            )
        }
    }

    /// Converts an OpenSSL status to an error, or to nil if OpenSSL only needs more input.
    private func error(of status: Int32) -> DatabaseError? {
        switch SSL_get_error(session, status) {
        case SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE: return nil
        case SSL_ERROR_ZERO_RETURN:
            return DatabaseError(.unavailable, "connection closed by the peer in the TLS handshake")
        default:
            let verdict = SSL_get_verify_result(session)
            // OpenSSL reports the peer's alerts as reason codes above an offset.
            let isAlert = (0...255).contains(
                ERR_GET_REASON(ERR_peek_last_error()) - SSL_AD_REASON_OFFSET)
            let reason = openSSLReason()
            if context.checksPeer, verdict != Int(X509_V_OK) {
                let isOfTime = [X509_V_ERR_CERT_HAS_EXPIRED, X509_V_ERR_CERT_NOT_YET_VALID]
                    .contains { Int($0) == verdict }
                return DatabaseError(
                    .unauthenticated,
                    "the peer's certificate is not accepted: "
                        + TrustStore.Failure(code: Int32(verdict)).description
                        + (isOfTime ? ", by this machine's clock" : ""))
            }
            guard isAlert else {
                return DatabaseError(.malformed, "TLS connection failed: \(reason)")
            }
            // `sslv3 alert certificate expired`: OpenSSL names the version that introduced the alert.
            let words = reason.split(separator: " ").drop { $0 != "alert" }.dropFirst()
            return DatabaseError(
                .unauthenticated,
                "the peer sent a TLS alert: "
                    + (words.isEmpty ? reason : words.joined(separator: " ")))
        }
    }
}
