// TCP connections: reading into the loop's buffer, gathered writing with back-pressure.

import CUV
import Cryptography
import Glibc
import KVBase

/// What a connection tells its owner, always on the loop's thread. Each method may close this
/// connection or any other one.
public protocol TCPConnectionDelegate: AnyObject {
    /// An outgoing connection stands. Not called for accepted ones.
    func connectionDidConnect(_ connection: TCPConnection)
    /// Bytes came. They are valid during the call only, and never after `close` was called.
    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer)
    /// Unwritten bytes fell below `writeLowWaterBytes` after having been above
    /// `writeHighWaterBytes`.
    func connectionDidDrain(_ connection: TCPConnection)
    /// The last call, exactly once per connection, never from within `close`. `reason` is nil when
    /// this side closed.
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?)
}

/// One TCP connection, with `TCP_NODELAY` and keep-alive. The loop keeps it until it is closed.
public final class TCPConnection: LoopHandle {
    /// Kept until it has heard of the close. A weak reference would make each count of references to it slow.
    @exclusivity(unchecked) public var delegate: (any TCPConnectionDelegate)?
    /// Above this many unwritten bytes the owner should stop producing; see `connectionDidDrain`.
    public var writeHighWaterBytes = 1 << 20
    public var writeLowWaterBytes = 256 << 10
    /// A connection that would hold more unwritten bytes than this is closed as `overloaded`.
    public var writeBytesMax = 256 << 20
    /// What was sent is acknowledged within this time, or the connection ends: the other machine is gone, or
    /// the way to it. Nil leaves that to the system, which sends again after ever longer pauses, for a quarter of
    /// an hour: as long as both were cut off they would stay so.
    public var silenceMax: Nanoseconds? { didSet { setSilenceMax() } }
    /// Of an accepted one, with `accept`: looks at its first bytes before anybody else does, and answers how many of them
    /// are about the connection and none of the client's; nil while more are needed. An error ends the connection.
    public var preamble: ((UnsafeRawBufferPointer) throws(DatabaseError) -> Int?)?
    /// Hears that the peer ended its side: nothing more comes, but it may still read. The owner then closes. Nil:
    /// the connection closes by itself, at once.
    public var peerDidEnd: (() -> Void)?
    /// For TLS to stand, from its first byte on.
    public var handshakeTimeout = Nanoseconds.seconds(10)

    private enum Phase {
        case connecting
        case open
        /// Closes once everything is written.
        case finishing
        /// Everything is written and this side ended; the peer's is not.
        case lingering
        case closed
    }

    private var phase: Phase
    @exclusivity(unchecked) private var writes = WriteQueue()
    /// Nil for plain text, as soon as that is known.
    @exclusivity(unchecked) private var layer: SecureLayer?
    /// All that was ever given to `write` and not dropped.
    private var acceptedBytes = 0
    private var isAboveHighWater = false
    private var isPaused = false
    private var isReading = false
    private var hasPeerEnded = false
    private var closeReason: DatabaseError?
    private var lingerTime = Nanoseconds.zero
    private var peer: SocketAddress?
    /// Runs while the connection does not stand.
    private var connectTimer: LoopTimer?
    /// Finds the address of a name that answers.
    private var search: AddressSearch?

    private init(loop: EventLoop, phase: Phase, peer: SocketAddress?) {
        self.phase = phase
        self.peer = peer
        super.init(loop: loop, byteCount: MemoryLayout<uv_tcp_t>.size)
    }

    // MARK: Opening

    /// For the look-up of a name: one server that does not answer takes 5 s of it, unless the system is told
    /// otherwise.
    private static let lookupTimeout = Nanoseconds.seconds(30)

    /// Starts to connect; of a name all addresses are tried in turn, and `timeout` begins when they are known. The
    /// outcome is `connectionDidConnect` or `connectionDidClose`, both from the loop, never from within this call.
    /// What is written before goes out first. A loop that is ending makes no connection and tells
    /// nobody, so that reconnecting ends too. `security`: TLS, which stands before the connection does; nil for plain
    /// text.
    public static func connect(
        loop: EventLoop, to address: SocketAddress, timeout: Nanoseconds,
        security: TLSContext? = nil, delegate: (any TCPConnectionDelegate)?
    ) -> TCPConnection {
        let connection = TCPConnection(loop: loop, phase: .connecting, peer: address)
        if !loop.isClosing { connection.delegate = delegate }
        let status = uv_tcp_init(loop.uv, connection.tcp)
        precondition(status == 0, "internal error: uv_tcp_init failed")
        connection.activate()
        if let security { connection.layer = SecureLayer(connection, dialling: security) }
        if let targets = address.targets {
            connection.limit("connect to", to: timeout)
            connection.connect(to: targets)
        } else {
            connection.limit("look up", to: lookupTimeout)
            NameLookup.start(connection, address, timeout: timeout)
        }
        return connection
    }

    /// Gives up unless the connection stands, or the next step has begun, in time.
    private func limit(_ step: String, to time: Nanoseconds) {
        connectTimer?.cancel()
        connectTimer = loop.schedule(after: time) { [weak self] in
            guard let self else { return }
            close(reason: DatabaseError(.unavailable, "\(step) \(remoteAddress): timed out"))
        }
    }

    /// Of an accepted one, before its first byte: it is TLS when it begins so and there is a context, and plain text only
    /// where that is allowed. Otherwise it closes with an error that names the cause. What is written before the first
    /// byte came waits for it. Also of one that stands, when the other side begins TLS with its next byte.
    public func accept(_ security: TLSContext?, plain: Bool) {
        layer = SecureLayer(self, accepting: security, takesPlainText: plain)
    }

    /// Begins TLS on a plain connection that stands, when the other side waits for it. `connectionDidConnect` comes once
    /// more, after the handshake; what is written meanwhile waits for it.
    public func secure(_ context: TLSContext) {
        guard phase == .open, layer == nil else { return }
        let layer = SecureLayer(self, dialling: context)
        self.layer = layer
        layer.begin()
    }

    static func accept(loop: EventLoop, from listener: UnsafeMutablePointer<uv_stream_t>)
        -> TCPConnection?
    {
        let connection = TCPConnection(loop: loop, phase: .open, peer: nil)
        guard uv_tcp_init(loop.uv, connection.tcp) == 0 else {
            connection.abandon()
            return nil
        }
        connection.activate()
        guard uv_accept(listener, connection.stream) == 0 else {
            connection.close()
            return nil
        }
        connection.setOptions()
        // The system forgets it once the other side has reset the connection.
        connection.peer = SocketAddress.of(connection.tcp, uv_tcp_getpeername)
        return connection
    }

    func didLookUp(_ addresses: [sockaddr_storage], timeout: Nanoseconds) {
        // One that was closed after writes still connects, to write them.
        guard connectTimer != nil else { return }
        limit("connect to", to: timeout)
        connect(to: AddressOrder.sorted(addresses))
    }

    private func connect(to addresses: [sockaddr_storage]) {
        guard addresses.count == 1 else {
            search = AddressSearch(loop: loop, addresses) { [unowned self] status, descriptor in
                search = nil
                didConnect(status == 0 ? adopt(descriptor) : status)
            }
            return
        }
        let request = UnsafeMutablePointer<uv_connect_t>.allocate(capacity: 1)
        let status = SocketAddress.withSockaddr(addresses[0]) { address in
            uv_tcp_connect(request, tcp, address) { request, status in
                let connection: TCPConnection = LoopHandle.owner(
                    request!.pointee.handle.pointee.data)
                request!.deallocate()
                connection.didConnect(status)
            }
        }
        if status != 0 {
            request.deallocate()
            didConnect(status)
        }
    }

    private func adopt(_ descriptor: Int32) -> Int32 {
        let status = uv_tcp_open(tcp, descriptor)
        if status != 0 { Glibc.close(descriptor) }
        return status
    }

    private func didConnect(_ status: Int32) {
        guard phase == .connecting || (phase == .finishing && connectTimer != nil) else { return }
        connectTimer?.cancel()
        connectTimer = nil
        guard status == 0 else {
            close(reason: DatabaseError(uv: status, "connect to \(remoteAddress)"))
            return
        }
        setOptions()
        if phase == .connecting { phase = .open }
        if let layer {
            startReading()
            layer.begin()
        } else {
            delegate?.connectionDidConnect(self)
            guard phase != .closed else { return }
            startReading()
            flush()
        }
        finishIfWritten()
    }

    func lookupFailed(_ status: Int32) {
        close(reason: DatabaseError(uv: status, "look up \(remoteAddress)"))
    }

    private func setOptions() {
        uv_tcp_nodelay(tcp, 1)
        uv_tcp_keepalive(tcp, 1, 30)
        setSilenceMax()
    }

    private func setSilenceMax() {
        guard let silenceMax, let descriptor else { return }
        var milliseconds = UInt32(clamping: silenceMax.count / 1_000_000)
        setsockopt(
            descriptor, Int32(IPPROTO_TCP), TCP_USER_TIMEOUT, &milliseconds,
            socklen_t(MemoryLayout<UInt32>.size))
    }

    // MARK: Reading

    /// Stops the calls of `didReceive`, and a handshake; the peer feels it when the socket buffers are full.
    public func pauseReading() {
        isPaused = true
        stopReading()
    }

    private func stopReading() {
        guard isReading, !isClosing else { return }
        isReading = false
        uv_read_stop(stream)
    }

    /// Undoes `pauseReading`.
    public func resumeReading() {
        isPaused = false
        startReading()
    }

    func startReading() {
        guard !isPaused, !isReading, connectTimer == nil,
            phase == .open || phase == .finishing || phase == .lingering
        else { return }
        isReading = true
        uv_read_start(
            stream,
            { handle, _, buffer in
                let connection: TCPConnection = LoopHandle.owner(handle!.pointee.data)
                let target = connection.room
                buffer!.pointee = uv_buf_init(
                    target.baseAddress!.assumingMemoryBound(to: CChar.self), UInt32(target.count))
            },
            { stream, count, buffer in
                let connection: TCPConnection = LoopHandle.owner(stream!.pointee.data)
                connection.didRead(count, buffer!.pointee.base)
            })
    }

    /// Where the next bytes go. Of TLS, plain bytes are put in front of what they are made of.
    private var room: UnsafeMutableRawBufferPointer {
        let whole = loop.readBuffer
        guard let layer else { return whole }
        guard layer.hasTurn else { return UnsafeMutableRawBufferPointer(rebasing: whole[..<0]) }
        return UnsafeMutableRawBufferPointer(rebasing: whole[TLSSession.keptBytesMax...])
    }

    private func didRead(_ count: Int, _ base: UnsafeMutablePointer<CChar>?) {
        if phase == .lingering {
            if count < 0 { close() }
        } else if count > 0 {
            let bytes = UnsafeRawBufferPointer(start: base, count: count)
            guard let layer else {
                delegate?.connection(self, didReceive: bytes)
                return
            }
            layer.receive(bytes)
        } else if count < 0 {
            // Zero means "nothing now" and is no event.
            let status = Int32(truncatingIfNeeded: count)
            if status == UV_ENOBUFS.rawValue, let layer {
                stopReading()
                return layer.awaitTurn()
            }
            guard status == UV_EOF.rawValue else {
                return close(reason: DatabaseError(uv: status, "read"))
            }
            if let error = layer?.errorAtEnd { return close(reason: error) }
            peerDidFinish()
        }
    }

    /// Nothing more comes, and the other side said so.
    func peerDidFinish() {
        guard !hasPeerEnded, phase != .closed else { return }
        hasPeerEnded = true
        guard phase != .lingering else { return close() }
        guard let peerDidEnd else {
            return close(reason: DatabaseError(.unavailable, "closed by the peer"))
        }
        peerDidEnd()
    }

    // MARK: Writing

    /// Bytes given to `write` that the kernel has not taken yet; of TLS, what it makes of them.
    public var pendingWriteBytes: Int { writes.pendingBytes + (layer?.waitingBytes ?? 0) }

    /// Bytes that the kernel has taken since the connection was opened, those of TLS itself included. Stands still
    /// while the peer reads nothing and all buffers between are full.
    public var writtenBytes: Int {
        let left = isClosing ? 0 : uv_stream_get_write_queue_size(stream)
        return acceptedBytes - writes.pendingBytes + writes.bytesInFlight - left
    }

    /// Sends `bytes` without copying them: at once as far as the kernel takes them, the rest when
    /// it can. After `close` or `closeAfterWrites` they are dropped.
    public func write(_ bytes: consuming [UInt8]) {
        guard phase == .open || phase == .connecting, !bytes.isEmpty else { return }
        guard let layer else { return transmit(bytes) }
        layer.write(bytes)
    }

    /// As `write`. Returns an empty array for the next bytes, in the same memory if that is free again and has
    /// `bytesMax` at most. Else a new one: what waits is counted by its bytes, not by its memory.
    public func write(_ bytes: consuming [UInt8], reusingUpTo bytesMax: Int) -> [UInt8] {
        var bytes = bytes
        write(bytes)
        guard bytes.capacity <= bytesMax, pendingWriteBytes == 0 else { return [] }
        bytes.removeAll(keepingCapacity: true)
        return bytes
    }

    /// The socket stands, and may be written to.
    private var isConnected: Bool {
        phase == .open || (phase == .finishing && connectTimer == nil)
    }

    /// Sends `bytes` as they are.
    func transmit(_ bytes: consuming [UInt8]) {
        guard phase == .connecting || isConnected, !bytes.isEmpty else { return }
        guard let written = bytes.withUnsafeBytes({ writeAtOnce($0) }), written < bytes.count
        else { return }
        queue(bytes, from: written)
    }

    /// How many of them the kernel has taken; the caller queues the rest. Nil: the connection has failed.
    private func writeAtOnce(_ bytes: UnsafeRawBufferPointer) -> Int? {
        acceptedBytes += bytes.count
        guard isConnected, writes.isEmpty else { return 0 }
        let status = withBuffer(bytes) { uv_try_write(stream, $0, 1) }
        if status < 0, status != UV_EAGAIN.rawValue {
            close(reason: DatabaseError(uv: status, "write"))
            return nil
        }
        return max(0, Int(status))
    }

    private func queue(_ bytes: consuming [UInt8], from offset: Int) {
        writes.append(bytes, from: offset)
        didQueue()
        if isConnected { flush() }
    }

    func didQueue() {
        let pending = pendingWriteBytes
        if pending > writeHighWaterBytes { isAboveHighWater = true }
        guard pending > writeBytesMax else { return }
        close(
            reason: DatabaseError(
                .overloaded,
                "the peer is not reading from the connection: \(pending) bytes are waiting to be sent"
            ))
    }

    private func withBuffer(
        _ raw: UnsafeRawBufferPointer, _ body: (UnsafePointer<uv_buf_t>) -> Int32
    ) -> Int32 {
        var buffer = uv_buf_t()
        buffer.base = UnsafeMutablePointer(
            mutating: raw.baseAddress!.assumingMemoryBound(to: CChar.self))
        buffer.len = raw.count
        return body(&buffer)
    }

    private func flush() {
        guard let batch = writes.startBatch() else { return }
        let status = batch.send(on: stream) { [self] batch, status in
            didWrite(batch, status)
        }
        if status != 0 { close(reason: DatabaseError(uv: status, "write")) }
    }

    private func didWrite(_ batch: WriteBatch, _ status: Int32) {
        loop.beginWork()
        writes.finish(batch)
        guard phase != .closed else { return }
        guard status == 0 else {
            close(reason: DatabaseError(uv: status, "write"))
            return
        }
        flush()
        drainIfLow()
        finishIfWritten()
    }

    private func drainIfLow() {
        guard isAboveHighWater, pendingWriteBytes < writeLowWaterBytes else { return }
        isAboveHighWater = false
        delegate?.connectionDidDrain(self)
    }

    // MARK: Closing

    /// A peer that takes nothing of what it is still to get for so long never will: nobody else ends the
    /// connection then. Long enough for a person who reads the answers page by page.
    private static let lastSilenceMax = Nanoseconds.seconds(600)

    /// Closes at once; unwritten bytes are lost. Idempotent, allowed within every callback.
    public func close() { close(reason: nil) }

    /// Takes no more writes and closes when those taken so far are with the kernel. With `linger`
    /// this side is then only ended: what still comes is dropped until the peer ends its own side, for
    /// as long as that at most. Otherwise bytes that cross the end would have the kernel reset the
    /// connection, and the peer might lose what was written last.
    ///
    /// `last` is written before, and the end of the connection comes with its last byte: a peer that looks for
    /// the end before it sends more sends nothing in vain.
    public func closeAfterWrites(_ last: consuming [UInt8] = [], linger: Nanoseconds = .zero) {
        guard phase == .open || phase == .connecting else { return }
        if !last.isEmpty {
            // Not in a handshake, which would wait for what fills the packet.
            if layer?.isOpen != false { holdBack() }
            write(last)
            guard phase != .closed else { return }
        }
        phase = .finishing
        lingerTime = linger
        layer?.end()
        finishIfWritten()
    }

    /// What fills no packet leaves with what follows it, the end at the latest.
    private func holdBack() {
        guard let descriptor else { return }
        var isOn: Int32 = 1
        setsockopt(
            descriptor, Int32(IPPROTO_TCP), TCP_CORK, &isOn, socklen_t(MemoryLayout<Int32>.size))
    }

    private func finishIfWritten() {
        guard phase == .finishing, connectTimer == nil else { return }
        guard pendingWriteBytes == 0 else {
            if silenceMax == nil { silenceMax = Self.lastSilenceMax }
            return
        }
        guard lingerTime > .zero, !hasPeerEnded, let descriptor,
            shutdown(descriptor, Int32(SHUT_WR)) == 0
        else { return close() }
        phase = .lingering
        isPaused = false
        startReading()
        loop.schedule(after: lingerTime) { [weak self] in self?.close() }
    }

    private func close(reason: DatabaseError?) {
        guard phase != .closed else { return }
        phase = .closed
        closeReason = closeReason ?? reason
        layer?.didClose()
        connectTimer?.cancel()
        connectTimer = nil
        search?.end()
        search = nil
        peer = remoteAddress
        closeHandle()
    }

    // MARK: For TLS

    /// Hands bytes to the owner; answers whether it wants more.
    func deliver(_ bytes: UnsafeRawBufferPointer) -> Bool {
        if isConnected { delegate?.connection(self, didReceive: bytes) }
        return isConnected
    }

    /// The handshake is done, and what waited for it was written.
    func didSecure(isDialled: Bool) {
        guard phase != .closed else { return }
        if isDialled { delegate?.connectionDidConnect(self) }
        guard phase != .closed else { return }
        drainIfLow()
        finishIfWritten()
    }

    /// An accepted connection began without TLS; `waiting` was written before.
    func becomePlain(_ waiting: [Bytes]) {
        layer = nil
        for bytes in waiting { transmit(bytes) }
        guard phase != .closed else { return }
        drainIfLow()
        finishIfWritten()
    }

    /// Closes once everything is written; see `closeAfterWrites`.
    func end(for error: DatabaseError, linger: Nanoseconds) {
        guard phase != .closed else { return }
        closeReason = error
        phase = .finishing
        lingerTime = linger
        finishIfWritten()
    }

    override func handleDidClose() {
        let delegate = delegate
        self.delegate = nil
        delegate?.connectionDidClose(self, reason: closeReason)
    }

    override func tearDown() {
        close(
            reason: DatabaseError(.unavailable, "connection closed: the process is shutting down"))
    }

    // MARK: Facts

    /// Of the other side, when it has proven one; nil for plain text.
    public var peerCertificate: Certificate? { layer?.peerCertificate }

    /// What is signed over it holds for this connection alone; nil for plain text.
    public var binding: Bytes? { layer?.binding }

    /// Whether it is TLS, as far as that is known.
    public var isSecure: Bool { layer?.isSecure ?? false }

    /// Whether it was to be TLS, and the handshake came to nothing or is not over.
    public var lacksHandshake: Bool { layer.map { $0.isSecure && !$0.isOpen } ?? false }

    /// Whether the other side has ended the connection, or its half of it: what it sent before may still be unread.
    var hasPeerLeft: Bool {
        guard let descriptor else { return true }
        var info = tcp_info()
        var length = socklen_t(MemoryLayout<tcp_info>.size)
        let status = getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &length)
        return status == 0 && [TCP_CLOSE_WAIT, TCP_CLOSE].contains { $0 == Int(info.tcpi_state) }
    }

    /// True from the connection's establishment until `close`.
    public var isOpen: Bool { isConnected && layer?.isOpen != false }

    /// The peer: as given to `connect`, or as the system names it.
    public var remoteAddress: SocketAddress {
        if let peer { return peer }
        guard !isClosing, let found = SocketAddress.of(tcp, uv_tcp_getpeername) else {
            return SocketAddress(host: "unknown", port: 0)
        }
        peer = found
        return found
    }

    /// This side's address; nil before the connection stands and after it was closed.
    public var localAddress: SocketAddress? {
        isClosing ? nil : SocketAddress.of(tcp, uv_tcp_getsockname)
    }

    /// The system's number for it, the lowest that was free when it was opened; nil once it is closed.
    public var descriptor: Int32? {
        var number: Int32 = -1
        return !isClosing && uv_fileno(uvHandle, &number) == 0 ? number : nil
    }

    private var tcp: UnsafeMutablePointer<uv_tcp_t> {
        raw.assumingMemoryBound(to: uv_tcp_t.self)
    }

    private var stream: UnsafeMutablePointer<uv_stream_t> {
        raw.assumingMemoryBound(to: uv_stream_t.self)
    }
}
