// TCP connections: reading into the loop's buffer, gathered writing with back-pressure.

import Cryptography
import KVBase

/// Receives the events of a connection, always on the loop's thread. Each method may close this
/// connection or any other one.
public protocol TCPConnectionDelegate: AnyObject {
    /// Called when an outgoing connection is established. It is not called for accepted connections.
    func connectionDidConnect(_ connection: TCPConnection)
    /// Called when bytes have arrived. `bytes` is valid only during the call. It is never called after `close`.
    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer)
    /// Called when the unwritten bytes have fallen below `writeLowWaterBytes` after exceeding `writeHighWaterBytes`, so
    /// that the delegate may write again.
    func connectionDidDrain(_ connection: TCPConnection)
    /// Called once when the connection has closed, as its last callback, and never from within `close`. `reason` is nil
    /// if this side closed it without an error.
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?)
    /// Called instead of `connectionDidClose` when a simulated process crashes. It must only break reference cycles.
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
    /// The most unwritten bytes that the connection may hold. If there are more, the connection is closed with the
    /// error `overloaded`.
    public var writeBytesMax = 256 << 20
    /// How long sent data may stay unacknowledged before the connection fails. Nil leaves it to the system, which
    /// retransmits with growing pauses for a quarter of an hour, and so recovers slowly after a partition.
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
    /// The number of the loop iteration in which the connection last read, if `readsOncePerTurn` is set.
    private var readTurn: UInt64?
    private var hasPeerEnded = false
    private var closeReason: DatabaseError?
    private var lingerTime = Nanoseconds.zero
    /// The timer that fails an outgoing connection if its name lookup or TCP connect takes too long. Nil once the
    /// socket is connected.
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
        // Keep the peer's address, because the system forgets it once the peer has reset the connection.
        let peer = socket.remoteAddress ?? SocketAddress(host: "unknown", port: 0)
        self.init(loop: loop, socket: socket, phase: .open, peer: peer)
    }

    // MARK: Opening

    /// The time limit for resolving a host name. By default, the resolver spends 5 s on each unresponsive name server.
    private static let lookupTimeout = Nanoseconds.seconds(30)

    /// Starts to connect to `address`, trying each address of a host name; `timeout` begins after the name lookup. The
    /// loop later calls `connectionDidConnect` or `connectionDidClose`, and data written before that is sent first. If
    /// the loop is closing, the delegate is never called, which ends reconnect attempts. With `security`, the
    /// connection counts as established only after the TLS handshake.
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

    /// Makes an accepted connection choose its protocol from the next bytes received. TLS requires `security`, and
    /// plaintext requires `plain`; otherwise the connection closes with an error. Writes are held back until the
    /// protocol is known. It can also upgrade an established connection whose peer starts TLS next.
    public func accept(_ security: TLSContext?, plain: Bool) {
        layer = SecureLayer(self, accepting: security, takesPlainText: plain)
    }

    /// Starts a TLS handshake as the client on an established plaintext connection, whose peer must expect it.
    /// `connectionDidConnect` is called again after the handshake, and data written meanwhile is held back until then.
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

    /// The buffer for the next read, which is empty while the connection must wait to read. With TLS, it leaves room at
    /// the start of the loop's buffer, so that plaintext can be decrypted in front of its ciphertext.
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

    /// The number of written bytes that the kernel has not accepted yet. With TLS, this is their encrypted size, except
    /// for data that waits for the handshake.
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

    /// Sends `bytes` like `write`, and returns an empty array for the next write. The array reuses the storage of
    /// `bytes` if everything was sent and its capacity is at most `bytesMax`. The bound is needed because the limit on
    /// queued data counts length, not capacity.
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

    /// Writes as much of `bytes` as the kernel accepts without blocking, and returns that count. Returns 0 if the
    /// socket is not connected or earlier data is queued. On an error, closes the connection and returns nil.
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

    /// How long a connection that waits to close after its writes may go without the peer reading anything, unless
    /// `silenceMax` is set. Nothing else would end such a connection. It is long enough for a person who reads
    /// responses page by page.
    private static let lastSilenceMax = Nanoseconds.seconds(600)

    /// Closes at once; unwritten bytes are lost. Idempotent, allowed within every callback.
    public func close() { close(reason: nil) }

    /// Refuses further writes, and closes once the kernel has accepted the queued data. With a nonzero `linger`, it
    /// first only half-closes, and discards input until the peer closes or that time is up. Without it, late input
    /// makes the kernel reset the connection, and the peer might lose the last bytes.
    ///
    /// `last` is written before closing, and its final packet also carries the end of the stream. A peer that checks
    /// for a closed connection before sending therefore wastes no request.
    public func closeAfterWrites(_ last: consuming [UInt8] = [], linger: Nanoseconds = .zero) {
        guard phase == .open || phase == .connecting else { return }
        if !last.isEmpty {
            // Do not cork during a TLS handshake, whose messages would be held back.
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

    /// Passes received plaintext to the delegate, unless the connection is no longer connected. Returns whether it is
    /// still connected afterwards.
    func deliver(_ bytes: UnsafeRawBufferPointer) -> Bool {
        if isConnected { delegate?.connection(self, didReceive: bytes) }
        return isConnected
    }

    /// Handles the end of the TLS handshake, after the data that waited for it was written. Notifies the delegate if
    /// the connection is outgoing (`isDialled`), and continues a pending close.
    func didSecure(isDialled: Bool) {
        guard phase != .closed else { return }
        if isDialled { delegate?.connectionDidConnect(self) }
        guard phase != .closed else { return }
        drainIfLow()
        finishIfWritten()
    }

    /// Switches an accepted connection to plaintext, and sends `waiting`, the data that was written before the protocol
    /// was known.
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

    /// The TLS channel binding, a value unique to this connection, so that a signature over it is valid for no other
    /// connection. Nil for plaintext, and before the handshake is done.
    public var binding: Bytes? { layer?.binding }

    /// Whether the connection is known to use TLS.
    public var isSecure: Bool { layer?.isSecure ?? false }

    /// Whether the connection has a TLS session whose handshake has failed or not finished.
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
    /// The callbacks through which a socket notifies its connection. They hold a strong reference, so the socket keeps
    /// the connection alive.
    public struct SocketEvents {
        fileprivate let connection: TCPConnection

        /// The addresses of a host name are known, so the connect timeout begins.
        func didLookUp() { connection.limit("connect to", to: connection.connectTimeout) }

        public func didConnect() { connection.didConnect() }

        /// The buffer into which the socket must read next. It is empty if the connection has used its one read of this
        /// loop iteration, or if its TLS handshake must wait.
        var readBuffer: UnsafeMutableRawBufferPointer { connection.readBuffer }

        /// Handles an empty `readBuffer`: leaves the read to the loop's next iteration, or stops reading and queues the
        /// TLS handshake. Returns false if neither applies, and the socket must then report an error.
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

        /// Closes the connection because its simulated process has crashed. Calls the delegate's
        /// `connectionWasAbandoned` instead of `connectionDidClose`, and releases the delegate and all callbacks.
        public func abandon() {
            connection.close()
            let delegate = connection.delegate.take()
            delegate?.connectionWasAbandoned()
            connection.peerDidEnd = nil
            connection.preamble = nil
        }
    }
}
