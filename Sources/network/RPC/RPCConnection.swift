// One framed connection between daemons: hello first, then frames both ways.

import Cryptography
import EventLoop
import KVBase
import SecurityCore
import WireProtocol

/// What a framed connection tells its owner, always on the loop's thread.
public protocol RPCConnectionDelegate: AnyObject {
    /// Both hellos were exchanged; `peer` is set.
    func connectionDidOpen(_ connection: RPCConnection)
    /// A frame came. `body` is valid during the call only. Throwing says goodbye and closes.
    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError)
    /// The last call, once per connection, also for one that never opened. `reason` is nil when
    /// this side closed without one.
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?)
}

public final class RPCConnection {
    /// The other side's hello; nil until it came.
    public private(set) var peer: Hello?
    /// Who that is, as far as it was proven.
    public private(set) var speaker = RemotePeer.nobody
    public weak var delegate: (any RPCConnectionDelegate)?
    public var remoteAddress: SocketAddress { tcp.remoteAddress }
    /// This side's address; nil when the connection does not stand.
    public var localAddress: SocketAddress? { tcp.localAddress }
    /// Costs a system call.
    public var statistics: TCPStatistics? { tcp.statistics }
    /// Free for the owner: which session this connection belongs to.
    public var tag: UInt64 = 0
    /// What the other side said last of its wall clock, in nanoseconds ahead of the active
    /// controller's; nil when it knows nothing.
    public private(set) var peerClockOffset: Int64?
    /// Hears of every ping of this side that was answered.
    public var didMeasure: (RoundTrip) -> Void = { _ in }

    /// Frames of so many bytes go out as they are, without another copy.
    private static let sharedBytesMin = 256 << 10
    /// The memory of a turn's frames serves the next turn, up to so many bytes.
    private static let reusedBytesMax = 16 << 10
    /// By then others lead in the place of a node that was cut off, so nothing is lost with the connection.
    private static let silenceMax = Nanoseconds.seconds(5)
    /// Limits on the frames of an unauthenticated peer. The largest is a certificate request with 64 host names.
    private static let unauthenticatedFrameBytesMax = 32 << 10
    private static let unauthenticatedFramesMax = 16
    /// For who is refused to read why, whatever it has sent meanwhile.
    private static let linger = Nanoseconds.seconds(1)

    /// How far a plain connection is on its way to TLS. Nothing ends for it: what was sent before arrives as it is, what
    /// comes later waits for the handshake.
    private enum Exchange {
        case none
        /// This side has asked for it, and holds back what it has to say.
        case asked(TLSContext)
        /// The next byte of the other side is TLS.
        case agreed
    }

    private let transport: RPCTransport
    private let tcp: TCPConnection
    private let hello: Hello
    private let isDialled: Bool
    private var output = ByteWriter()
    private var isDirty = false
    private var isClosed = false
    /// Bytes of a frame that has not come whole.
    private var input: Bytes = []
    /// Between whom frames go, when `FramePermissions` decides over them; nil for nobody's.
    private var way: (from: Hello.Role, to: Hello.Role)?
    /// The newest that the other side has proven; see `CertificateUpdate`.
    public private(set) var certificate: Certificate?
    /// This side's own when the handshake began, or the one that was shown since: DER.
    private var shown: Bytes?
    private var exchange = Exchange.none
    /// What this side went over to TLS with, or tried to, when it dialled; nil for plain text.
    private(set) var context: TLSContext?
    /// TLS with this one came to nothing there a moment ago.
    private let avoided: TLSContext?
    private var closeReason: DatabaseError?
    /// Runs until the hello of an accepted connection comes, and then for the lifetime of a joiner.
    private var helloTimer: LoopTimer?
    /// True until the hello is accepted, and always for a joiner.
    private var isUnauthenticated = true
    private var unauthenticatedFrames = 0

    /// Takes over an accepted connection. Its hello answers the other side's, so that who is refused gets
    /// a goodbye in its place and dials again after growing pauses.
    init(
        accepted tcp: TCPConnection, transport: RPCTransport, hello: Hello
    ) {
        self.tcp = tcp
        self.transport = transport
        self.hello = hello
        avoided = nil
        isDialled = false
        tcp.delegate = self
        // Plain text always, to be answered by a goodbye that says why where it is not taken.
        if let security = transport.security { tcp.accept(security.accepting, plain: true) }
        shown = transport.security?.own?.chain.first?.der
        configure()
        helloTimer = transport.loop.schedule(after: transport.helloTimeout) { [weak self] in
            self?.close(
                DatabaseError(.malformed, "handshake timed out: the peer sent no hello message"))
        }
    }

    /// Dials. `delegate` hears `connectionDidOpen` or `connectionDidClose`. `avoided`: plain text instead, where that is taken.
    init(
        dialling address: SocketAddress, transport: RPCTransport, hello: Hello,
        avoiding avoided: TLSContext?, timeout: Nanoseconds, delegate: any RPCConnectionDelegate
    ) {
        self.transport = transport
        self.hello = hello
        self.avoided = transport.security?.takesPlainText == true ? avoided : nil
        self.delegate = delegate
        isDialled = true
        let wanted = transport.security?.dialling
        context = wanted === self.avoided ? nil : wanted
        tcp = TCPConnection.connect(
            loop: transport.loop, to: address, timeout: timeout, security: context, delegate: nil)
        shown = transport.security?.own?.chain.first?.der
        tcp.delegate = self
        configure()
        sendHello()
    }

    /// Bytes not yet taken by the kernel.
    public var pendingBytes: Int { output.count + tcp.pendingWriteBytes }

    /// Room left before the owner should stop producing on its own account.
    public var isCongested: Bool { pendingBytes > tcp.writeHighWaterBytes }

    public var isOpen: Bool { isGreeted && !isClosed }

    /// Asked for each frame: to compare `peer` with nil would copy it.
    private var isGreeted: Bool { if case .some = peer { true } else { false } }

    /// Appends one frame; it leaves at the end of the turn. Dropped after `close`.
    public func send(_ kind: FrameKind, _ body: (inout ByteWriter) -> Void) {
        guard !isClosed else { return }
        Frame.append(kind, to: &output, body)
        markDirty()
    }

    /// Appends frames that the caller has already built with `Frame`. Dropped after `close`. Large ones are
    /// not copied, so that many connections can be sent the same.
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

    /// The same for frames that go here alone. The writer is empty afterwards, and may have memory for the next ones.
    public func takeFrames(from writer: inout ByteWriter) {
        guard !isClosed, output.count == 0 else { return sendFrames(writer.take()) }
        swap(&output, &writer)
        markDirty()
    }

    /// Asks the other side for an answer, which `didMeasure` hears of. `clockOffset`: what this side
    /// knows of its wall clock.
    public func ping(clockOffset: Int64? = nil) {
        let ping = Ping(sentAt: transport.loop.now, clockOffset: clockOffset)
        send(.ping) { ping.encode(into: &$0) }
    }

    /// Says goodbye with `reason` when there is one, and closes. Idempotent. With `linger` what still
    /// comes is dropped for as long as that at most, so that the peer reads all that was sent.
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

    /// Why this side does not speak with who said `greeting`; nil when it does.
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
        // A node that is honest has said so itself.
        if hello.expects != .none, hello.expects != greeting.node {
            return DatabaseError(
                .fenced,
                "node id mismatch: \(greeting.name) is not node \(hello.expects); check the node addresses"
            )
        }
        let isTool = greeting.role == .operatorTool || hello.role == .operatorTool
        guard !isTool, !hello.levels.overlaps(greeting.levels) else { return nil }
        let isOlder = greeting.levels.highest < hello.levels.lowest
        let (old, new) = isOlder ? (greeting, hello) : (hello, greeting)
        return DatabaseError(
            .refused,
            "\(old.name) supports format versions up to \(old.levels.highest), but \(new.name)"
                + " requires \(new.levels.lowest) or higher: install a newer version for \(old.name)"
        )
    }

    /// Disconnects a daemon that does not know `level`. The handshake checks only the level of its own time.
    public func closeIfOlder(than level: FormatVersion) {
        guard let peer, peer.role != .operatorTool, peer.levels.highest < level.rawValue else {
            return
        }
        close(
            DatabaseError(
                .refused,
                "\(peer.name) supports format versions up to \(peer.levels.highest), but the"
                    + " cluster is at \(level.rawValue): install a newer version for it"))
    }

    // MARK: Who speaks

    /// Asks again whether the other side may say what it said: what the process goes by has changed, or the other side
    /// has proven more.
    func review() {
        guard let peer, !isClosed, case .none = exchange else { return }
        if isDialled, !tcp.isSecure, let context = transport.security?.dialling,
            context !== avoided
        {
            return ask(for: context)
        }
        do throws(DatabaseError) { try identify(peer) } catch { return refuse(error) }
        if peer.role.isDaemon { showCertificate() }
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
        } else if transport.security?.takesPlainText != false {
            speaker = .nobody
        } else {
            throw DatabaseError(
                .unauthenticated,
                "\(hello.name) requires authentication: "
                    + (greeting.role == .operatorTool
                        ? "use kvctl user login, or kvctl --identity DIR"
                        : "give \(greeting.name) a token in join.token (create one with kvctl join-token create)")
            )
        }
        way = speaker == .nobody ? nil : (greeting.role, hello.role)
    }

    // MARK: Going over to TLS

    private var isHoldingBack: Bool { if case .asked = exchange { true } else { false } }

    private func ask(for context: TLSContext) {
        Frame.append(.secure, to: &output) { $0.write(true) }
        flush()
        exchange = .asked(context)
        self.context = context
        shown = transport.security?.own?.chain.first?.der
    }

    private func receive(wishForTLS isWanted: Bool) throws(DatabaseError) {
        switch exchange {
        case .asked where !isWanted:
            // What is held back is said in plain text only where that will do.
            if let peer { try identify(peer) }
            exchange = .none
            flush()
        case .asked(let context):
            exchange = .agreed
            tcp.secure(context)
            // Something for the other side to notice by that the handshake is done.
            ping()
            flush()
        case .none where isWanted && !isDialled && !tcp.isSecure:
            let context = transport.security?.accepting
            Frame.append(.secure, to: &output) { $0.write(context != nil) }
            flush()
            guard let context else { return }
            exchange = .agreed
            shown = transport.security?.own?.chain.first?.der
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

    private func showCertificate() {
        guard let own = transport.security?.own, let newest = own.chain.first?.der, shown != nil,
            newest != shown, let binding = tcp.binding
        else { return }
        shown = newest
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
        // One that is not accepted changes nothing: the one before counts until its end.
        let context = transport.security?.accepting ?? transport.security?.dialling
        guard let context, context.objection(to: chain) == nil else { return }
        certificate = newest
    }

    /// Closes for what the other side has said, which is counted and logged.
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
                    keep(UnsafeRawBufferPointer(rebasing: bytes[consumed...]))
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
        // No handshake, for another reason than that the other side went away.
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

    private func keep(_ rest: UnsafeRawBufferPointer) {
        if let expected = Frame.expectedByteCount(rest), expected <= Limits.frameBytesMax {
            input.reserveCapacity(expected)
        }
        input.append(contentsOf: rest)
    }

    /// Hands out every whole frame; returns how many bytes those were.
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
        _ kind: FrameKind, _ levels: FormatVersionRange?, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        switch kind {
        case .hello:
            var reader = ByteReader(body)
            let greeting = try Hello(from: &reader, levels: levels)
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
            transport.keep(self)
            delegate?.connectionDidOpen(self)
            // One that was dialled a moment before that was wanted.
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
            let pong = Pong(sentAt: ping.sentAt, wallClock: EventLoop.wallClockNanoseconds())
            send(.pong) { pong.encode(into: &$0) }
        case .pong where isGreeted:
            var reader = ByteReader(body)
            let pong = try Pong(from: &reader)
            let now = transport.loop.now
            guard pong.sentAt <= now else {
                throw DatabaseError(
                    .malformed, "protocol error: received a response to a ping that was never sent")
            }
            didMeasure(RoundTrip(duration: now - pong.sentAt, peerWallClock: pong.wallClock))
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
            if let way, !FramePermissions.allow(kind, from: way.from, to: way.to) {
                throw DatabaseError(
                    .refused,
                    "permission denied: a message of type \(kind) from \(way.from) to \(way.to) is not allowed"
                )
            }
            try delegate?.connection(self, didReceive: kind, body: body)
        }
    }
}
