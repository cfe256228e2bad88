import Cryptography
import KVBase

/// The TLS layer of one connection, which encrypts and decrypts its data. What the owner writes
/// during the handshake is buffered as plaintext.
final class SecureLayer {
    private unowned let connection: TCPConnection
    private let isDialled: Bool
    /// The TLS configuration. For an accepted connection, it is nil if this side has no
    /// certificate.
    private let context: TLSContext?
    private let takesPlainText: Bool
    /// The TLS session; nil until the first bytes of an accepted connection show that it uses TLS.
    @exclusivity(unchecked) private var session: TLSSession?
    /// The first bytes, buffered until they show whether the connection uses TLS.
    private var opening: Bytes = []
    private var waiting: [Bytes] = []
    @exclusivity(unchecked) private(set) var waitingBytes = 0
    /// Whether the handshake is done and the connection's owner has been notified.
    @exclusivity(unchecked) private(set) var isOpen = false
    @exclusivity(unchecked) private var hasFailed = false
    /// Whether the connection's owner has finished writing, so that the TLS session must end after the pending data.
    private var isEnding = false
    private var timer: LoopTimer?
    private var turn = Turn.free

    /// Whether an accepted connection's handshake is outside the `HandshakeScheduler`'s queue, waits in it, or was just
    /// resumed from it.
    private enum Turn {
        /// The handshake is not queued, and may proceed if the CPU budget allows it and no queued handshake has
        /// priority.
        case free
        case awaited
        case granted
    }

    /// The encoded TLS alert that is sent when this side has no certificate: certificate_unobtainable (RFC 6066,
    /// section 9).
    private static let noCertificate: Bytes = [21, 3, 3, 0, 2, 2, 111]
    /// How long the connection stays open so that the peer can read an alert.
    private static let linger = Nanoseconds.seconds(1)

    /// Creates the layer of an outgoing connection.
    init(_ connection: TCPConnection, dialling context: TLSContext) {
        self.connection = connection
        self.context = context
        isDialled = true
        takesPlainText = false
        session = TLSSession(context)
    }

    init(_ connection: TCPConnection, accepting context: TLSContext?, takesPlainText: Bool) {
        self.connection = connection
        self.context = context
        isDialled = false
        self.takesPlainText = takesPlainText
        if !takesPlainText { limit() }
    }

    private var turns: HandshakeScheduler { connection.loop.handshakes }

    var isSecure: Bool { session != nil }
    var peerCertificate: Certificate? { isOpen ? session?.peerCertificate : nil }

    /// The channel binding of the TLS session; nil before the handshake is done.
    var binding: Bytes? { isOpen ? session?.binding() : nil }

    // MARK: Opening

    /// Starts the handshake once the socket of an outgoing connection is connected.
    func begin() {
        guard let session else { return }
        limit()
        do throws(DatabaseError) { try session.begin() } catch { return fail(error) }
        connection.transmit(session.output())
    }

    private func limit() {
        guard timer == nil else { return }
        timer = connection.loop.schedule(after: connection.handshakeTimeout) { [weak self] in
            guard let self else { return }
            fail(
                DatabaseError(
                    .unavailable,
                    isDialled
                        ? "the TLS handshake timed out: does the peer use TLS?"
                        : "the TLS handshake timed out"))
        }
    }

    /// Fails this handshake as `overloaded` to make room for a new one, because too many are unfinished.
    func evict() {
        fail(
            DatabaseError(
                .overloaded, "the TLS handshake timed out: too many handshakes are pending"))
    }

    /// Buffers the first bytes of an accepted connection until they show whether it uses TLS. Then starts the
    /// handshake, switches to plaintext, or fails the connection if that protocol is not available.
    private func open(with bytes: UnsafeRawBufferPointer) {
        opening.append(contentsOf: bytes)
        guard consumePreamble() else { return }
        guard let isTLS = TLSSession.isBegun(by: opening) else { return limit() }
        let first = opening
        opening = []
        switch (isTLS, context) {
        case (true, let context?):
            session = TLSSession(context)
            // Skip peers that gave up while waiting, or those queued after them would time out too.
            guard !connection.hasPeerLeft else {
                return fail(
                    DatabaseError(
                        .unavailable, "connection closed by the peer before its TLS handshake"))
            }
            limit()
            turns.begin(self)
            first.withUnsafeBytes { receive($0) }
        case (true, nil):
            fail(
                DatabaseError(
                    .refused, "the peer requested TLS, but this daemon has no certificate yet"),
                alert: Self.noCertificate)
        case (false, _) where takesPlainText:
            becomePlain()
            _ = first.withUnsafeBytes { connection.deliver($0) }
        case (false, _):
            fail(DatabaseError(.refused, "the peer sent plain text, but TLS is required"))
        }
    }

    /// Strips a proxy's header, if one is expected, from the buffered first bytes. Returns false if the header is
    /// incomplete or invalid, or if no client data follows it yet.
    private func consumePreamble() -> Bool {
        guard let preamble = connection.preamble else { return true }
        do throws(DatabaseError) {
            guard let count = try opening.withRawBytes(preamble) else {
                limit()
                return false
            }
            connection.preamble = nil
            opening.removeFirst(count)
        } catch {
            fail(error)
            return false
        }
        // A connection that may use plaintext has no handshake deadline.
        if opening.isEmpty, takesPlainText { endHandshake() }
        return !opening.isEmpty
    }

    private func becomePlain() {
        endHandshake()
        connection.becomePlain(waiting)
    }

    private func didOpen() {
        guard !isOpen, let session else { return }
        isOpen = true
        endHandshake()
        let texts = waiting
        (waiting, waitingBytes) = ([], 0)
        for text in texts { send(text, session) }
        if isEnding { session.end() }
        connection.transmit(session.output())
        connection.didSecure(isDialled: isDialled)
    }

    private func endHandshake() {
        timer?.cancel()
        timer = nil
        turns.end(self)
    }

    // MARK: Reading

    /// Whether the connection may read from its socket now. False while its handshake must wait for the
    /// `HandshakeScheduler`.
    var mayRead: Bool {
        // What comes after a failure is dropped, which costs nothing.
        isOpen || isDialled || hasFailed
            || turns.isFree(isBegun: session != nil, isGranted: turn == .granted)
    }

    /// Puts the handshake in the `HandshakeScheduler`'s queue, unless it is there already. The scheduler calls `resume`
    /// when the connection may read again.
    func enqueue() {
        guard turn != .awaited else { return }
        turns.wait(self, isBegun: session != nil, wasGranted: turn == .granted)
        turn = .awaited
    }

    func resume() {
        turn = .granted
        connection.startReading()
    }

    /// Handles bytes from the socket: advances the handshake, or decrypts them. The plaintext is delivered in one
    /// piece, since a delegate that pauses reading gets nothing more.
    func receive(_ bytes: UnsafeRawBufferPointer) {
        guard !hasFailed else { return }
        guard let session else { return open(with: bytes) }
        guard !isOpen, !isDialled else { return receive(bytes, session) }
        turn = .free
        let began = HandshakeScheduler.computingTime()
        receive(bytes, session)
        turns.didStep(since: began)
    }

    private func receive(_ bytes: UnsafeRawBufferPointer, _ session: TLSSession) {
        do throws(DatabaseError) {
            try session.receive(bytes, into: connection.loop.readBuffer) { plain in
                didOpen()
                return connection.deliver(plain)
            }
        } catch { return fail(error) }
        if session.isEstablished { didOpen() }
        // Received records can require responses, as in the handshake.
        connection.transmit(session.output())
        if session.hasPeerEnded { connection.peerDidFinish() }
    }

    /// The error to report when the TCP stream ends, or nil if the peer has ended the TLS session with a
    /// `close_notify`.
    var errorAtEnd: DatabaseError? {
        guard let session else { return DatabaseError(.unavailable, "closed by the peer") }
        guard isOpen else {
            return DatabaseError(.unavailable, "connection closed by the peer in the TLS handshake")
        }
        return session.hasPeerEnded
            ? nil
            : DatabaseError(
                .unavailable, "the peer closed the connection without a TLS close_notify")
    }

    // MARK: Writing

    func write(_ bytes: consuming Bytes) {
        guard isOpen, let session else { return hold(bytes) }
        send(bytes, session)
        connection.transmit(session.output())
    }

    private func hold(_ bytes: consuming Bytes) {
        waitingBytes += bytes.count
        waiting.append(bytes)
        connection.didQueue()
    }

    private func send(_ bytes: Bytes, _ session: TLSSession) {
        do throws(DatabaseError) {
            try bytes.withRawBytes { (bytes) throws(DatabaseError) in try session.send(bytes) }
        } catch { fail(error) }
    }

    /// Ends the outgoing TLS stream after the data written so far, waiting for the handshake if necessary. If the peer
    /// has not chosen a protocol yet and plaintext is allowed, the connection switches to plaintext instead.
    func end() {
        isEnding = true
        if session == nil, takesPlainText { return becomePlain() }
        guard isOpen, let session else { return }
        session.end()
        connection.transmit(session.output())
    }

    // MARK: Closing

    /// Sends the peer a TLS alert, and closes the connection with `error`. If `alert` is nil, the session's pending
    /// output is sent instead.
    private func fail(_ error: DatabaseError, alert: Bytes? = nil) {
        guard !hasFailed else { return }
        hasFailed = true
        (waiting, waitingBytes) = ([], 0)
        endHandshake()
        let alert = alert ?? session?.output() ?? []
        connection.transmit(alert)
        connection.end(for: error, linger: alert.isEmpty ? .zero : Self.linger)
    }

    func didClose() { endHandshake() }
}
