// One framed connection between daemons: hello first, then frames both ways.

import Cryptography
import EventLoop
import KVBase
import WireProtocol

/// Receives the events of an RPC connection, always on the loop's thread.
public protocol RPCConnectionDelegate: AnyObject {
    /// Called once both sides have exchanged hello frames. The connection's `peer` is then set.
    func connectionDidOpen(_ connection: RPCConnection)
    /// A frame has arrived. `body` is valid only during the call. Throwing sends a `goodbye` frame
    /// and closes the connection.
    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError)
    /// Called once when the connection has closed, as its last callback, even if it never opened. `reason` is nil if
    /// this side closed it without an error.
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?)
}

public final class RPCConnection {
    /// The peer's hello; nil until it has arrived.
    public private(set) var peer: Hello?
    /// The peer's identity, as far as it is authenticated.
    public private(set) var speaker = RemotePeer.anonymous
    public weak var delegate: (any RPCConnectionDelegate)?
    public var remoteAddress: SocketAddress { tcp.remoteAddress }
    /// This side's address; nil while the connection is not established.
    public var localAddress: SocketAddress? { tcp.localAddress }
    /// The kernel's counters for the connection, at the cost of a system call.
    public var statistics: TCPStatistics? { tcp.statistics }
    /// How far the peer's clock is ahead of the cluster time, in nanoseconds, as reported in the peer's last
    /// ping. Nil if it reported no offset.
    public private(set) var peerClockOffset: Int64?
    /// Called for each of this side's pings that gets a response.
    public var didMeasure: (RoundTrip) -> Void = { _ in }
    /// The number of pings sent, and of their responses, which arrive in the same order.
    public private(set) var pingCount: (sent: UInt64, answered: UInt64) = (0, 0)

    /// Frames of at least this size are sent without another copy.
    private static let sharedBytesMin = 256 << 10
    /// The most bytes of the output buffer that are kept for reuse in the next turn of the loop.
    private static let reusedBytesMax = 16 << 10
    /// How long sent data may stay unacknowledged before the connection fails. A node that is cut off for this long has
    /// lost its leaderships, so closing loses nothing.
    private static let silenceMax = Nanoseconds.seconds(5)
    /// The size limit of a frame from an unauthenticated peer, in bytes. The largest legitimate frame is a certificate
    /// request with 64 host names.
    private static let unauthenticatedFrameBytesMax = 32 << 10
    private static let unauthenticatedFramesMax = 16
    /// How long a refused connection stays open, so that the peer can read the reason.
    private static let linger = Nanoseconds.seconds(1)

    /// The progress of a plaintext connection's upgrade to TLS. Frames sent before the upgrade still arrive, and frames
    /// sent during it wait for the handshake.
    private enum Exchange {
        case none
        /// This side has requested TLS, and holds back its frames.
        case asked(TLSContext)
        /// Both sides have agreed, so the peer's next byte is TLS.
        case agreed
    }

    private let transport: RPCTransport
    private let tcp: TCPConnection
    private let hello: Hello
    private let isDialled: Bool
    private var output = ByteWriter()
    private var isDirty = false
    private var isClosed = false
    /// The received bytes of a frame that is not complete yet.
    private var input: Bytes = []
    /// The roles of the peer (`from`) and of this side (`to`), with which `FramePermissions` checks received frames.
    /// Nil for an anonymous peer, whose frames are not checked.
    private var roles: (from: Hello.Role, to: Hello.Role)?
    /// The peer's newest verified certificate; see `CertificateUpdate`.
    public private(set) var certificate: Certificate?
    /// This side's certificate in DER, as last presented to the peer.
    private var presentedCertificate: Bytes?
    private var exchange = Exchange.none
    /// The TLS context that this side used or tried when it dialled, or nil for plaintext.
    private(set) var context: TLSContext?
    /// A TLS context with which a recent connection to this peer failed to authenticate. This connection uses plaintext
    /// rather than that context. Nil if there is none or plaintext is not allowed.
    private let avoided: TLSContext?
    private var closeReason: DatabaseError?
    /// The timer that closes an accepted connection if no hello arrives in time. After the hello, it limits the
    /// lifetime of a connection whose peer only asks for a certificate.
    private var helloTimer: LoopTimer?
    /// True until the hello is accepted, and always for a peer that only asks for a certificate.
    private var isUnauthenticated = true
    private var unauthenticatedFrames = 0

    /// Wraps an accepted TCP connection. This side sends `hello` only after accepting the peer's hello, so that a
    /// refused peer gets a goodbye instead, and backs off.
    init(
        accepted tcp: TCPConnection, transport: RPCTransport, hello: Hello
    ) {
        self.tcp = tcp
        self.transport = transport
        self.hello = hello
        avoided = nil
        isDialled = false
        tcp.delegate = self
        // Always accept plaintext here, so that a refusal can be explained in a goodbye.
        if let security = transport.security { tcp.accept(security.accepting, plain: true) }
        presentedCertificate = transport.security?.own?.chain.first?.der
        configure()
        helloTimer = transport.loop.schedule(after: transport.helloTimeout) { [weak self] in
            self?.close(
                DatabaseError(.malformed, "handshake timed out: the peer sent no hello message"))
        }
    }

    /// Starts to connect to `address`. `delegate` later gets `connectionDidOpen` or `connectionDidClose`. If the
    /// transport's TLS context is the one given as `avoided`, the connection uses plaintext instead, provided that
    /// plaintext is allowed.
    init(
        dialling address: SocketAddress, transport: RPCTransport, hello: Hello,
        avoiding avoided: TLSContext?, timeout: Nanoseconds, delegate: any RPCConnectionDelegate
    ) {
        self.transport = transport
        self.hello = hello
        self.avoided = transport.security?.acceptsPlaintext == true ? avoided : nil
        self.delegate = delegate
        isDialled = true
        let wanted = transport.security?.dialling
        context = wanted === self.avoided ? nil : wanted
        tcp = TCPConnection.connect(
            loop: transport.loop, to: address, timeout: timeout, security: context, delegate: nil)
        presentedCertificate = transport.security?.own?.chain.first?.der
        tcp.delegate = self
        configure()
        sendHello()
    }

    /// The unsent bytes that the kernel has not accepted yet.
    public var pendingBytes: Int { output.count + tcp.pendingWriteBytes }

    /// Whether so much is unsent that the owner should stop producing optional traffic.
    public var isCongested: Bool { pendingBytes > tcp.writeHighWaterBytes }

    public var isOpen: Bool { isGreeted && !isClosed }

    /// Whether the peer's hello has arrived. This is tested for every frame, so it avoids `peer != nil`, which would
    /// copy the hello.
    private var isGreeted: Bool { if case .some = peer { true } else { false } }

    /// Stops reading from the socket, which slows the peer down. Frames that are already read are still delivered.
    public func pauseReading() { tcp.pauseReading() }

    public func resumeReading() { tcp.resumeReading() }

    /// Appends one frame, which is sent at the end of the loop's turn. It is dropped after `close`.
    public func send(_ kind: FrameKind, _ body: (inout ByteWriter) -> Void) {
        guard !isClosed else { return }
        Frame.append(kind, to: &output, body)
        markDirty()
    }

    /// Queues frames that the caller has already encoded with `Frame`. They are dropped after `close`. A large buffer
    /// is written at once without a copy, so that many connections can share it.
    public func sendFrames(_ frames: Bytes) {
        guard !isClosed else { return }
        if frames.count >= Self.sharedBytesMin, !isHoldingBack {
            flush()
            tcp.write(frames)
            return
        }
        if output.count == 0 {
            output = ByteWriter(continuing: frames)
        } else {
            output.writeRaw(frames)
        }
        markDirty()
    }

    /// Like `sendFrames`, for frames that only this connection sends. Empties the writer for reuse.
    public func takeFrames(from writer: inout ByteWriter) {
        guard !isClosed, output.count == 0 else { return sendFrames(writer.take()) }
        swap(&output, &writer)
        markDirty()
    }

    /// Sends a ping, whose round trip is later passed to `didMeasure`.
    public func ping() {
        pingCount.sent += 1
        let ping = Ping(sentAt: transport.loop.now, clockOffset: transport.clock?.offset)
        send(.ping) { ping.encode(into: &$0) }
    }

    /// Sends the queued frames and, if there is a `reason`, a goodbye frame, and then closes the connection. It is
    /// idempotent. With `linger`, the socket stays open and discards input for at most that long, so that the peer can
    /// read everything sent.
    public func close(_ reason: DatabaseError? = nil, linger: Nanoseconds = .zero) {
        guard !isClosed else { return }
        if let reason {
            Frame.append(.goodbye, to: &output) { $0.write(reason) }
            closeReason = reason
        }
        flush()
        isClosed = true
        tcp.closeAfterWrites(linger: linger)
    }

    /// Closes without waiting for the peer to read the goodbye or finish a handshake.
    func abort(_ reason: DatabaseError) {
        close(reason)
        tcp.close()
    }

    func flush() {
        isDirty = false
        guard !isClosed, !isHoldingBack, output.count > 0 else { return }
        output = ByteWriter(continuing: tcp.write(output.take(), reusingUpTo: Self.reusedBytesMax))
    }

    private func configure() {
        tcp.writeHighWaterBytes = 4 << 20
        tcp.writeLowWaterBytes = 1 << 20
        tcp.silenceMax = Self.silenceMax
    }

    private func sendHello() {
        hello.append(to: &output)
        markDirty()
    }

    /// Returns the error with which to refuse the peer that sent `greeting`, because its cluster id, node id or format
    /// versions do not match. Returns nil if they all match.
    private func refusal(of greeting: Hello) -> DatabaseError? {
        if hello.cluster != 0, greeting.cluster != 0, hello.cluster != greeting.cluster {
            return DatabaseError(
                .refused,
                "cluster id mismatch: \(greeting.name) belongs to another cluster than \(hello.name)"
            )
        }
        if greeting.expects != .none, greeting.expects != hello.node {
            return DatabaseError(
                .fenced,
                "node id mismatch: \(hello.name) is not node \(greeting.expects); check the node addresses"
            )
        }
        // An honest node with another ID has already refused this side's hello.
        if hello.expects != .none, hello.expects != greeting.node {
            return DatabaseError(
                .fenced,
                "node id mismatch: \(greeting.name) is not node \(hello.expects); check the node addresses"
            )
        }
        let isTool = greeting.role == .operatorTool || hello.role == .operatorTool
        guard !isTool, !hello.formatVersions.overlaps(greeting.formatVersions) else { return nil }
        let isOlder = greeting.formatVersions.highest < hello.formatVersions.lowest
        let (old, new) = isOlder ? (greeting, hello) : (hello, greeting)
        return DatabaseError(
            .refused,
            "\(old.name) supports format versions up to \(old.formatVersions.highest), but \(new.name)"
                + " requires \(new.formatVersions.lowest) or higher: install a newer version for \(old.name)"
        )
    }

    /// Closes the connection if the peer does not support `formatVersion`, to which the cluster may have been upgraded
    /// since the handshake. Operator tools are exempt.
    public func closeIfOlder(than formatVersion: FormatVersion) {
        guard let peer, peer.role != .operatorTool,
            peer.formatVersions.highest < formatVersion.rawValue
        else {
            return
        }
        close(
            DatabaseError(
                .refused,
                "\(peer.name) supports format versions up to \(peer.formatVersions.highest), but the"
                    + " cluster is at \(formatVersion.rawValue): install a newer version for it"))
    }

    // MARK: Who speaks

    /// Rechecks an open connection after the security settings or this side's certificate have changed. Upgrades an
    /// outgoing plaintext connection to TLS if that is now configured. Otherwise refuses a peer that is no longer
    /// allowed, or presents a renewed certificate to a daemon.
    func review() {
        guard let peer, !isClosed, case .none = exchange else { return }
        if isDialled, !tcp.isSecure, let context = transport.security?.dialling,
            context !== avoided
        {
            return ask(for: context)
        }
        do throws(DatabaseError) { try identify(peer) } catch { return refuse(error) }
        if peer.role.isDaemon { presentCertificate() }
    }

    /// Whether the peer's location lets it go without a certificate. This side has chosen the peers that it dials.
    private var mayBeAnonymous: Bool {
        isDialled || transport.security?.isOpenToOtherHosts != false
            || remoteAddress.isOnThisHost(connectedTo: localAddress)
    }

    private func identify(_ greeting: Hello) throws(DatabaseError) {
        certificate = certificate ?? tcp.peerCertificate
        if let refusal = transport.security?.refusal(of: greeting, certificate) { throw refusal }
        if greeting.role == .joiner {
            guard tcp.isSecure else {
                throw DatabaseError(.refused, "\(hello.name) issues certificates over TLS only")
            }
            speaker = .joiner
        } else if let identity = certificate?.identity {
            speaker = .member(identity)
        } else if transport.security?.acceptsPlaintext != false {
            guard mayBeAnonymous else { throw .closedToOtherHosts(hello.name) }
            speaker = .anonymous
        } else {
            throw DatabaseError(
                .unauthenticated,
                "\(hello.name) requires authentication: "
                    + (greeting.role == .operatorTool
                        ? "use kvctl user login, or kvctl --identity DIR"
                        : "give \(greeting.name) a token in join.token (create one with kvctl join-token create)")
            )
        }
        roles = speaker == .anonymous ? nil : (greeting.role, hello.role)
    }

    // MARK: Going over to TLS

    private var isHoldingBack: Bool { if case .asked = exchange { true } else { false } }

    private func ask(for context: TLSContext) {
        Frame.append(.secure, to: &output) { $0.write(true) }
        flush()
        exchange = .asked(context)
        self.context = context
        presentedCertificate = transport.security?.own?.chain.first?.der
    }

    private func receive(wishForTLS isWanted: Bool) throws(DatabaseError) {
        switch exchange {
        case .asked where !isWanted:
            // Send the held frames in plaintext only if that is still allowed.
            if let peer { try identify(peer) }
            exchange = .none
            flush()
        case .asked(let context):
            exchange = .agreed
            tcp.secure(context)
            // The ping lets the peer notice that the handshake is complete.
            ping()
            flush()
        case .none where isWanted && !isDialled && !tcp.isSecure:
            let context = transport.security?.accepting
            Frame.append(.secure, to: &output) { $0.write(context != nil) }
            flush()
            guard let context else { return }
            exchange = .agreed
            presentedCertificate = transport.security?.own?.chain.first?.der
            tcp.accept(context, plain: false)
        case .none, .agreed:
            throw DatabaseError(.malformed, "protocol error: unexpected request to start TLS")
        }
    }

    private func didSecure() {
        exchange = .none
        review()
    }

    // MARK: New certificates

    private func presentCertificate() {
        guard let own = transport.security?.own, let newest = own.chain.first?.der,
            presentedCertificate != nil,
            newest != presentedCertificate, let binding = tcp.binding
        else { return }
        presentedCertificate = newest
        let news = CertificateUpdate(chain: own.chain.map(\.der), signature: own.key.sign(binding))
        send(.renewed) { news.encode(into: &$0) }
    }

    private func receive(_ news: CertificateUpdate) throws(DatabaseError) {
        let chain = news.chain.compactMap { Certificate(der: $0) }
        guard let binding = tcp.binding, let newest = chain.first, chain.count == news.chain.count,
            case .member(let identity) = speaker, newest.identity == identity,
            newest.verifies(news.signature, of: binding)
        else {
            throw DatabaseError(.malformed, "the peer's certificate is not trusted by this cluster")
        }
        // An untrusted certificate is ignored, and the previous one stays valid until it expires.
        let context = transport.security?.accepting ?? transport.security?.dialling
        guard let context, context.objection(to: chain) == nil else { return }
        certificate = newest
    }

    /// Closes the connection with a goodbye that carries `error`. For an accepted connection, it also calls
    /// `RPCTransport.didRefuse`, and lingers so that the peer can read the reason.
    public func refuse(_ error: DatabaseError) {
        guard !isDialled else { return close(error) }
        transport.didRefuse(remoteAddress, error)
        close(error, linger: Self.linger)
    }

    private func markDirty() {
        guard !isDirty else { return }
        isDirty = true
        transport.markDirty(self)
    }
}

extension RPCConnection: TCPConnectionDelegate {
    public func connectionDidConnect(_ connection: TCPConnection) {
        if case .agreed = exchange { didSecure() }
    }
    public func connectionDidDrain(_ connection: TCPConnection) {}

    public func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        if case .agreed = exchange, !isDialled { didSecure() }
        do throws(DatabaseError) {
            if input.isEmpty {
                let consumed = try consume(bytes)
                if consumed < bytes.count {
                    register(UnsafeRawBufferPointer(rebasing: bytes[consumed...]))
                }
            } else {
                input.append(contentsOf: bytes)
                try consumeInput()
            }
        } catch {
            if error.reason == .checksumMismatch { transport.checksumFailures += 1 }
            refuse(error)
        }
    }

    public func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        isClosed = true
        helloTimer?.cancel()
        transport.forget(self)
        // Report an accepted connection that failed before its hello, unless the peer simply went away.
        if let reason, !isDialled, !isGreeted, reason.code != .unavailable {
            transport.didRefuse(remoteAddress, reason)
        }
        let (owner, why) = (delegate, closeReason ?? reason)
        delegate = nil
        if isDialled, let why, why.code == .unauthenticated {
            transport.wasRefused(remoteAddress, why)
        }
        owner?.connectionDidClose(self, reason: why)
    }

    public func connectionWasAbandoned() {
        isClosed = true
        transport.abandon(self)
    }

    private func consumeInput() throws(DatabaseError) {
        // The buffer is out of `self` while its bytes are handed out: a callback may re-enter.
        var buffer: Bytes = []
        swap(&buffer, &input)
        let consumed = try buffer.withRawBytes { (bytes) throws(DatabaseError) in
            try consume(bytes)
        }
        if consumed == buffer.count {
            buffer.removeAll(keepingCapacity: buffer.capacity <= 1 << 20)
        } else if consumed > 0 {
            buffer.removeFirst(consumed)
        }
        input = buffer
    }

    private func register(_ rest: UnsafeRawBufferPointer) {
        if let expected = Frame.expectedByteCount(rest), expected <= Limits.frameBytesMax {
            input.reserveCapacity(expected)
        }
        input.append(contentsOf: rest)
    }

    /// Delivers every complete frame in `bytes`, and returns the number of bytes consumed.
    private func consume(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int {
        var offset = 0
        while !isClosed,
            let frame = try Frame.parse(UnsafeRawBufferPointer(rebasing: bytes[offset...]))
        {
            offset += frame.byteCount
            if isUnauthenticated {
                unauthenticatedFrames += 1
                try checkUnauthenticated(frameBytes: frame.byteCount)
            }
            try receive(frame.kind, frame.levels, frame.body)
            if case .agreed = exchange, offset < bytes.count {
                throw DatabaseError(
                    .malformed, "protocol error: plain text received after the request to start TLS"
                )
            }
        }
        guard !isClosed else { return bytes.count }
        if isUnauthenticated,
            let expected = Frame.expectedByteCount(
                UnsafeRawBufferPointer(rebasing: bytes[offset...]))
        {
            try checkUnauthenticated(frameBytes: expected)
        }
        return offset
    }

    private func checkUnauthenticated(frameBytes: Int) throws(DatabaseError) {
        let stage = isGreeted ? "before authentication" : "before hello"
        guard frameBytes <= Self.unauthenticatedFrameBytesMax else {
            throw DatabaseError(
                .malformed, "protocol error: oversized frame of \(frameBytes) bytes \(stage)")
        }
        guard unauthenticatedFrames <= Self.unauthenticatedFramesMax else {
            throw DatabaseError(
                .malformed,
                "protocol error: received more than \(Self.unauthenticatedFramesMax) frames \(stage)"
            )
        }
    }

    private func receive(
        _ kind: FrameKind, _ formatVersions: FormatVersionRange?, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        switch kind {
        case .hello:
            var reader = ByteReader(body)
            let greeting = try Hello(from: &reader, formatVersions: formatVersions)
            guard !isGreeted else {
                throw DatabaseError(.malformed, "protocol error: the peer sent a second hello")
            }
            try identify(greeting)
            if let refusal = refusal(of: greeting) { throw refusal }
            if !isDialled { sendHello() }
            peer = greeting
            helloTimer?.cancel()
            if speaker == .joiner {
                helloTimer = transport.loop.schedule(after: transport.joinerTimeout) {
                    [weak self] in
                    self?.abort(DatabaseError(.unavailable, "the certificate request timed out"))
                }
            } else {
                isUnauthenticated = false
                transport.didAuthenticate(self)
            }
            transport.register(self)
            // A daemon that has just started must know the time before it serves.
            if greeting.role == .node, transport.clock != nil { ping() }
            delegate?.connectionDidOpen(self)
            // The connection may have been dialled just before TLS became required.
            if isDialled, !tcp.isSecure { review() }
        case .goodbye:
            var reader = ByteReader(body)
            closeReason = try reader.readError()
            isClosed = true
            tcp.close()
        case .ping where isGreeted:
            var reader = ByteReader(body)
            let ping = try Ping(from: &reader)
            peerClockOffset = ping.clockOffset
            let pong = Pong(
                sentAt: ping.sentAt, wallClock: EventLoop.wallClockNanoseconds(),
                clusterTime: transport.clock?.establishedTime)
            send(.pong) { pong.encode(into: &$0) }
        case .pong where isGreeted:
            var reader = ByteReader(body)
            let pong = try Pong(from: &reader)
            let now = transport.loop.now
            guard pong.sentAt <= now else {
                throw DatabaseError(
                    .malformed, "protocol error: received a response to a ping that was never sent")
            }
            pingCount.answered += 1
            let trip = RoundTrip(
                duration: now - pong.sentAt, peerWallClock: pong.wallClock,
                peerTime: pong.clusterTime)
            if let peer, peer.role == .node {
                transport.clock?.record(trip, from: peer.name, now: now)
            }
            didMeasure(trip)
        case .secure where isGreeted:
            var reader = ByteReader(body)
            try receive(wishForTLS: try reader.readBool())
        case .renewed where isGreeted:
            var reader = ByteReader(body)
            try receive(try CertificateUpdate(from: &reader))
        default:
            guard isGreeted else {
                throw DatabaseError(
                    .malformed,
                    "protocol error: received a \(kind) message before hello (the handshake)")
            }
            if let roles, !FramePermissions.allow(kind, from: roles.from, to: roles.to) {
                throw DatabaseError(
                    .refused,
                    "permission denied: a message of type \(kind) from \(roles.from) to \(roles.to) is not allowed"
                )
            }
            try delegate?.connection(self, didReceive: kind, body: body)
        }
    }
}
