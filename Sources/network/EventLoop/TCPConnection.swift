// TCP connections: reading into the loop's buffer, gathered writing with back-pressure.

import Cryptography
import KVBase

/// Receives the events of a connection, always on the loop's thread. Each method may close this
/// connection or any other one.
public protocol TCPConnectionDelegate: AnyObject {
    /// An outgoing connection is established. This is not called for accepted ones.
    func connectionDidConnect(_ connection: TCPConnection)
    /// Bytes have arrived. They are valid only during the call, which never follows `close`.
    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer)
    /// Unwritten bytes fell below `writeLowWaterBytes` after having been above
    /// `writeHighWaterBytes`.
    func connectionDidDrain(_ connection: TCPConnection)
    /// The last call, exactly once per connection, never from within `close`. `reason` is nil when
    /// this side closed.
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?)
    /// Replaces `connectionDidClose` when a simulated process crashes. It only breaks reference cycles.
    func connectionWasAbandoned()
}

extension TCPConnectionDelegate {
    public func connectionWasAbandoned() {}
}

/// One TCP connection, with `TCP_NODELAY` and keep-alive. The loop keeps it until it is closed.
public final class TCPConnection {
    /// The receiver of the connection's events, held strongly until it is notified of the close. A weak reference would
    /// make every retain and release of the delegate slower.
    @exclusivity(unchecked) public var delegate: (any TCPConnectionDelegate)?
    /// Above this many unwritten bytes the owner should stop producing; see `connectionDidDrain`.
    public var writeHighWaterBytes = 1 << 20
    public var writeLowWaterBytes = 256 << 10
    /// The most unwritten bytes that the connection may hold. Beyond it, it is closed as
    /// `overloaded`.
    public var writeBytesMax = 256 << 20
    /// The connection ends if sent data is not acknowledged within this time. Nil leaves it to the
    /// system, which retransmits with growing pauses for a quarter of an hour, and so recovers
    /// slowly after a partition.
    public var silenceMax: Nanoseconds? { didSet { setSilenceMax() } }
    /// A parser for a proxy's header, which `accept` calls with the connection's first bytes. It returns the header's
    /// length, or nil if it needs more bytes. An error ends the connection.
    public var preamble: ((UnsafeRawBufferPointer) throws(DatabaseError) -> Int?)?
    /// Called when the peer has half-closed, after which the owner must close. If this is nil, the
    /// connection closes by itself at once.
    public var peerDidEnd: (() -> Void)?
    /// The time allowed for the TLS handshake, from its first byte on.
    public var handshakeTimeout = Nanoseconds.seconds(10)
    /// Whether the connection gets only one read in each turn of the loop. Otherwise a fast sender gets up to 32, and
    /// all other connections wait while those are processed.
    public var readsOncePerTurn = false

    private enum Phase {
        case connecting
        case open
        /// The connection closes once everything is written.
        case finishing
        /// Everything is written and this side is shut down, but the peer has not closed yet.
        case lingering
        case closed
    }

    let loop: EventLoop
    private let socket: any TCPSocket
    private var phase: Phase
    @exclusivity(unchecked) private var writes = WriteQueue()
    /// The TLS layer; nil once the connection is known to be plaintext.
    @exclusivity(unchecked) private var layer: SecureLayer?
    /// The total bytes that were submitted for writing to the socket, after encryption.
    private var acceptedBytes = 0
    private var isAboveHighWater = false
    private var isPaused = false
    private var isReading = false
    /// The turn of the last read, if `readsOncePerTurn` is set.
    private var readTurn: UInt64?
    private var hasPeerEnded = false
    private var closeReason: DatabaseError?
    private var lingerTime = Nanoseconds.zero
    /// The timeout for connecting, which runs until the connection is established.
    private var connectTimer: LoopTimer?
    private var connectTimeout = Nanoseconds.zero

    private init(loop: EventLoop, socket: any TCPSocket, phase: Phase, peer: SocketAddress) {
        self.loop = loop
        self.socket = socket
        self.phase = phase
        remoteAddress = peer
        socket.events = SocketEvents(connection: self)
    }

    convenience init(loop: EventLoop, accepted socket: any TCPSocket) {
        // The system forgets it once the other side has reset the connection.
        let peer = socket.remoteAddress ?? SocketAddress(host: "unknown", port: 0)
        self.init(loop: loop, socket: socket, phase: .open, peer: peer)
    }

    // MARK: Opening

    /// The time limit for resolving a host name. By default, the resolver spends 5 s on each unresponsive name server.
    private static let lookupTimeout = Nanoseconds.seconds(30)

    /// Starts to connect, trying each address of a name; `timeout` begins once they are known.
    /// `connectionDidConnect` or `connectionDidClose` follows from the loop, and earlier writes are
    /// sent first. A closing loop does nothing and reports nothing, which ends reconnects. With
    /// `security`, the TLS handshake completes before the connection counts as established.
    public static func connect(
        loop: EventLoop, to address: SocketAddress, timeout: Nanoseconds,
        security: TLSContext? = nil, delegate: (any TCPConnectionDelegate)?
    ) -> TCPConnection {
        let connection = TCPConnection(
            loop: loop, socket: loop.driver.makeSocket(), phase: .connecting, peer: address)
        if !loop.isClosing { connection.delegate = delegate }
        connection.connectTimeout = timeout
        if let security { connection.layer = SecureLayer(connection, dialling: security) }
        if address.targets != nil {
            connection.limit("connect to", to: timeout)
        } else {
            connection.limit("look up", to: lookupTimeout)
        }
        connection.socket.connect(to: address)
        return connection
    }

    /// Restarts the connect timer, which fails the connection after `time` with a message that names `step`.
    private func limit(_ step: String, to time: Nanoseconds) {
        connectTimer?.cancel()
        connectTimer = loop.schedule(after: time) { [weak self] in
            guard let self else { return }
            close(reason: DatabaseError(.unavailable, "\(step) \(remoteAddress): timed out"))
        }
    }

    /// Chooses the protocol of an accepted connection from its next byte: TLS if there is a
    /// context, or plaintext if that is allowed. Otherwise it closes with an error. Writes wait for
    /// that byte. It also upgrades an established connection whose peer starts TLS next.
    public func accept(_ security: TLSContext?, plain: Bool) {
        layer = SecureLayer(self, accepting: security, takesPlainText: plain)
    }

    /// Begins TLS on an established plaintext connection, when the other side waits for it.
    /// `connectionDidConnect` comes once more, after the handshake; what is written meanwhile waits
    /// for it.
    public func secure(_ context: TLSContext) {
        guard phase == .open, layer == nil else { return }
        let layer = SecureLayer(self, dialling: context)
        self.layer = layer
        layer.begin()
    }

    private func didConnect() {
        guard phase == .connecting || (phase == .finishing && connectTimer != nil) else { return }
        connectTimer?.cancel()
        connectTimer = nil
        setSilenceMax()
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

    private func setSilenceMax() {
        if let silenceMax, phase != .closed { socket.setSilenceMax(silenceMax) }
    }

    // MARK: Reading

    /// Stops delivering received bytes, and pauses a handshake. The peer is slowed down once the
    /// socket buffers are full.
    public func pauseReading() {
        isPaused = true
        stopReading()
    }

    private func stopReading() {
        guard isReading, phase != .closed else { return }
        isReading = false
        socket.stopReading()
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
        socket.startReading()
    }

    /// The buffer for the next read. With TLS, plaintext is decrypted in front of its ciphertext.
    private var readBuffer: UnsafeMutableRawBufferPointer {
        let whole = loop.readBuffer
        guard readTurn != loop.turns, layer?.mayRead != false else {
            return UnsafeMutableRawBufferPointer(rebasing: whole[..<0])
        }
        guard layer != nil else { return whole }
        return UnsafeMutableRawBufferPointer(rebasing: whole[TLSSession.bufferedBytesMax...])
    }

    private func didRead(_ bytes: UnsafeRawBufferPointer) {
        guard phase != .lingering else { return }
        if readsOncePerTurn { readTurn = loop.turns }
        if let layer { return layer.receive(bytes) }
        delegate?.connection(self, didReceive: bytes)
    }

    private func didReadEnd() {
        guard phase != .lingering else { return close() }
        if let error = layer?.errorAtEnd { return close(reason: error) }
        peerDidFinish()
    }

    /// Handles the peer's orderly end of the stream.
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

    /// Bytes given to `write` that the kernel has not taken yet; with TLS, as encrypted.
    public var pendingWriteBytes: Int { writes.pendingBytes + (layer?.waitingBytes ?? 0) }

    /// The bytes that the kernel has accepted since the connection was opened, including TLS
    /// overhead. It stops growing once the peer reads nothing and all buffers are full.
    public var writtenBytes: Int {
        acceptedBytes - writes.pendingBytes + writes.bytesInFlight - socket.unwrittenBytes
    }

    /// Sends `bytes` without copying them: at once as far as the kernel takes them, the rest when
    /// it can. After `close` or `closeAfterWrites` they are dropped.
    public func write(_ bytes: consuming [UInt8]) {
        guard phase == .open || phase == .connecting, !bytes.isEmpty else { return }
        guard let layer else { return transmit(bytes) }
        layer.write(bytes)
    }

    /// Sends `bytes` like `write`, and returns an empty array for the next write. It reuses their storage if all was
    /// sent and its capacity is at most `bytesMax`, since the limit on queued data counts length, not capacity.
    public func write(_ bytes: consuming [UInt8], reusingUpTo bytesMax: Int) -> [UInt8] {
        var bytes = bytes
        write(bytes)
        guard bytes.capacity <= bytesMax, pendingWriteBytes == 0 else { return [] }
        bytes.removeAll(keepingCapacity: true)
        return bytes
    }

    /// Whether the socket is connected and may be written to.
    private var isConnected: Bool {
        phase == .open || (phase == .finishing && connectTimer == nil)
    }

    /// Sends `bytes` to the socket without encrypting them.
    func transmit(_ bytes: consuming [UInt8]) {
        guard phase == .connecting || isConnected, !bytes.isEmpty else { return }
        guard let written = bytes.withUnsafeBytes({ writeAtOnce($0) }), written < bytes.count
        else { return }
        queue(bytes, from: written)
    }

    /// Returns how many bytes the kernel accepted, or nil if the connection has failed.
    private func writeAtOnce(_ bytes: UnsafeRawBufferPointer) -> Int? {
        acceptedBytes += bytes.count
        guard isConnected, writes.isEmpty else { return 0 }
        do throws(DatabaseError) {
            return try socket.tryWrite(bytes)
        } catch {
            close(reason: error)
            return nil
        }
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

    private func flush() {
        guard let batch = writes.startBatch() else { return }
        do throws(DatabaseError) { try socket.write(batch) } catch { close(reason: error) }
    }

    private func didWrite(failure: DatabaseError?) {
        writes.finishBatch()
        guard phase != .closed else { return }
        if let failure { return close(reason: failure) }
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

    /// A closing connection is dropped if its peer reads nothing for this long, since nothing else
    /// would end it. It is long enough for a person who reads responses page by page.
    private static let lastSilenceMax = Nanoseconds.seconds(600)

    /// Closes at once; unwritten bytes are lost. Idempotent, allowed within every callback.
    public func close() { close(reason: nil) }

    /// Refuses further writes, and closes once the kernel has the queued ones. With `linger`, it
    /// only half-closes, and discards input until the peer closes or that time is up. Otherwise
    /// late input would make the kernel reset the connection, and the peer might lose the last
    /// bytes.
    ///
    /// `last` is written first, and its final byte carries the end of the stream, so a peer that
    /// checks for the end before sending wastes no request.
    public func closeAfterWrites(_ last: consuming [UInt8] = [], linger: Nanoseconds = .zero) {
        guard phase == .open || phase == .connecting else { return }
        if !last.isEmpty {
            // Not in a handshake, which would wait for what fills the packet.
            if layer?.isOpen != false { socket.cork() }
            write(last)
            guard phase != .closed else { return }
        }
        phase = .finishing
        lingerTime = linger
        layer?.end()
        finishIfWritten()
    }

    private func finishIfWritten() {
        guard phase == .finishing, connectTimer == nil else { return }
        guard pendingWriteBytes == 0 else {
            if silenceMax == nil { silenceMax = Self.lastSilenceMax }
            return
        }
        guard lingerTime > .zero, !hasPeerEnded, socket.shutDownWrites() else { return close() }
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
        socket.close()
    }

    // MARK: For TLS

    /// Passes bytes to the owner, and returns whether it wants more.
    func deliver(_ bytes: UnsafeRawBufferPointer) -> Bool {
        if isConnected { delegate?.connection(self, didReceive: bytes) }
        return isConnected
    }

    /// Called once the TLS handshake is done and the data that waited for it is written.
    func didSecure(isDialled: Bool) {
        guard phase != .closed else { return }
        if isDialled { delegate?.connectionDidConnect(self) }
        guard phase != .closed else { return }
        drainIfLow()
        finishIfWritten()
    }

    /// Switches an accepted connection that began without TLS to plaintext, and sends what was
    /// `waiting` for that decision.
    func becomePlain(_ waiting: [Bytes]) {
        layer = nil
        for bytes in waiting { transmit(bytes) }
        guard phase != .closed else { return }
        drainIfLow()
        finishIfWritten()
    }

    /// Closes with `error` once everything is written, like `closeAfterWrites`.
    func end(for error: DatabaseError, linger: Nanoseconds) {
        guard phase != .closed else { return }
        closeReason = error
        phase = .finishing
        lingerTime = linger
        finishIfWritten()
    }

    // MARK: Facts

    /// The peer's verified certificate, or nil for plaintext.
    public var peerCertificate: Certificate? { layer?.peerCertificate }

    /// A channel binding: a signature over it is valid only for this connection. Nil for plaintext.
    public var binding: Bytes? { layer?.binding }

    /// Whether the connection is known to use TLS.
    public var isSecure: Bool { layer?.isSecure ?? false }

    /// Whether the connection should use TLS, but its handshake has failed or not finished.
    public var lacksHandshake: Bool { layer.map { $0.isSecure && !$0.isOpen } ?? false }

    /// Whether the other side has ended the connection, or its half of it: what it sent before may still be unread.
    var hasPeerLeft: Bool { socket.hasPeerLeft }

    /// True from the connection's establishment until `close`.
    public var isOpen: Bool { isConnected && layer?.isOpen != false }

    /// The peer's address, as given to `connect` or as the system reports it.
    public let remoteAddress: SocketAddress

    /// This side's address; nil before the connection is established and after it was closed.
    public var localAddress: SocketAddress? { socket.localAddress }

    /// The file descriptor, or nil once the connection is closed.
    public var descriptor: Int32? { socket.descriptor }

    /// The kernel's counters for the connection, at the cost of a system call. Nil once it is
    /// closed, or if the system keeps none.
    public var statistics: TCPStatistics? { socket.statistics }
}

extension TCPConnection {
    /// The callbacks through which a socket notifies its connection, and keeps it alive.
    public struct SocketEvents {
        fileprivate let connection: TCPConnection

        /// The addresses of a host name are known, so the connect timeout begins.
        func didLookUp() { connection.limit("connect to", to: connection.connectTimeout) }

        public func didConnect() { connection.didConnect() }

        /// Where the next read goes. Empty while the connection or its TLS handshake has to wait for its turn.
        var readBuffer: UnsafeMutableRawBufferPointer { connection.readBuffer }

        /// Leaves the read to the loop's next turn, or stops reading until the TLS handshake may continue. Returns
        /// false if there is nothing to wait for.
        func deferRead() -> Bool {
            if connection.readTurn == connection.loop.turns { return true }
            guard connection.phase != .lingering, let layer = connection.layer else { return false }
            connection.stopReading()
            layer.enqueue()
            return true
        }

        /// Delivers between 1 and `EventLoop.readBytesMax` received bytes.
        public func didRead(_ bytes: UnsafeRawBufferPointer) { connection.didRead(bytes) }

        public func didReadEnd() { connection.didReadEnd() }

        public func didWrite(failure: DatabaseError?) { connection.didWrite(failure: failure) }

        public func didFail(_ error: DatabaseError) {
            connection.close(reason: connection.phase == .lingering ? nil : error)
        }

        public func loopWillClose() {
            connection.close(
                reason: DatabaseError(
                    .unavailable, "connection closed: the process is shutting down"))
        }

        public func didClose() {
            let delegate = connection.delegate.take()
            delegate?.connectionDidClose(connection, reason: connection.closeReason)
        }

        /// Closes the connection and releases its owner: a simulated process has crashed.
        public func abandon() {
            connection.close()
            let delegate = connection.delegate.take()
            delegate?.connectionWasAbandoned()
            connection.peerDidEnd = nil
            connection.preamble = nil
        }
    }
}
