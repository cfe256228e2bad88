// A TCP socket of a simulated process.

import EventLoop
import KVBase

/// Packets change its state at once, as in a kernel. The connection is told by its loop.
final class SimulatedSocket: TCPSocket {
    private enum Phase {
        case connecting
        /// The peer has accepted, and the connection has yet to be told.
        case accepted
        case open
        case closed
    }

    var events: TCPConnection.SocketEvents?
    private(set) var silenceMax: Nanoseconds?
    private let loop: SimulatedLoop
    private var link: Link?
    private var side = Link.Side.client
    private var phase = Phase.connecting
    private var received: Bytes = []
    /// What is left of the current batch.
    private var unwritten: ArraySlice<UInt8> = []
    private var failure: String?
    private var isReading = false
    private var hasReceivedEnd = false
    private var hasSentEnd = false
    private var isPollScheduled = false

    init(loop: SimulatedLoop) { self.loop = loop }

    // MARK: From the connection

    func connect(to address: SocketAddress) {
        guard loop.scheduler.isAlive else { return }
        let process = loop.scheduler.process
        guard let link = process.world.network.link(from: process, to: address) else {
            return fail("no route to \(address)")
        }
        attach(to: link, as: .client)
        link.send(.connect, from: side)
    }

    func startReading() {
        isReading = true
        if !received.isEmpty || hasPeerLeft { pollLater() }
    }

    func stopReading() { isReading = false }

    func tryWrite(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int {
        guard loop.scheduler.isAlive else { return bytes.count }
        if let failure { throw DatabaseError(.unavailable, "write: \(failure)") }
        return link?.write(bytes, from: side) ?? 0
    }

    func write(_ batch: [ArraySlice<UInt8>]) {
        for part in batch { unwritten += part }
        pollLater()
    }

    func setSilenceMax(_ time: Nanoseconds) { silenceMax = time }

    /// Packet boundaries are arbitrary anyway.
    func cork() {}

    func shutDownWrites() -> Bool {
        if !exchange(&hasSentEnd, with: true) { link?.send(.end, from: side) }
        return failure == nil
    }

    func close() {
        guard phase != .closed else { return }
        if phase == .connecting {
            if failure == nil { link?.reset() }
        } else if received.isEmpty {
            _ = shutDownWrites()
        } else {
            link?.send(.reset, from: side)
        }
        link?.setSocket(nil, at: side)
        (phase, link, received, unwritten, isReading) = (.closed, nil, [], [], false)
        loop.post { [self] in finishClosing() }
    }

    var unwrittenBytes: Int { unwritten.count }
    var hasPeerLeft: Bool { hasReceivedEnd || failure != nil }
    var remoteAddress: SocketAddress? { link?.address(of: side.peer) }
    var localAddress: SocketAddress? { link?.address(of: side) }
    var descriptor: Int32? { nil }
    var statistics: TCPStatistics? { nil }

    // MARK: From the loop

    func tearDown() {
        if loop.scheduler.isAlive { events?.loopWillClose() } else { events?.abandon() }
        close()
    }

    func finishClosing() {
        loop.forget(self)
        events.take()?.didClose()
    }

    // MARK: From the network

    func attach(to link: Link, as side: Link.Side) {
        (self.link, self.side) = (link, side)
        link.setSocket(self, at: side)
        if side == .server { phase = .open }
    }

    func receive(_ packet: Link.Packet) {
        switch packet {
        case .connect: preconditionFailure("a link connects only once")
        case .accept: phase = .accepted
        case .data(let bytes): if received.isEmpty { received = bytes } else { received += bytes }
        case .end: hasReceivedEnd = true
        case .reset: fail(phase == .connecting ? "connection refused" : "connection reset by peer")
        }
    }

    /// Follows each series of `receive`. An event of its own would double the events of a simulation.
    func didReceivePackets() {
        loop.scheduler.interrupt { [self] in if let events { poll(events) } }
    }

    func fail(_ reason: String) {
        failure = failure ?? reason
        pollLater()
    }

    func windowDidOpen() { if !unwritten.isEmpty { pollLater() } }

    // MARK: Telling the connection

    private func pollLater() {
        guard !isPollScheduled else { return }
        isPollScheduled = true
        loop.post { [self] in
            isPollScheduled = false
            if let events { poll(events) }
        }
    }

    private func poll(_ events: TCPConnection.SocketEvents) {
        if phase == .connecting, let failure {
            events.didFail(DatabaseError(.unavailable, "connect: \(failure)"))
        } else if phase == .accepted {
            phase = .open
            events.didConnect()
        }
        if isReading { read(events) }
        if !unwritten.isEmpty { continueWriting(events) }
    }

    private func read(_ events: TCPConnection.SocketEvents) {
        if !received.isEmpty {
            let bytes = exchange(&received, with: [])
            let count = min(bytes.count, EventLoop.readBytesMax)
            if count < bytes.count { received = Bytes(bytes[count...]) }
            link?.didRead(count, at: side)
            if !received.isEmpty || hasPeerLeft { pollLater() }
            bytes[..<count].withUnsafeBytes { events.didRead($0) }
        } else if hasReceivedEnd {
            isReading = false
            events.didReadEnd()
        } else if let failure {
            events.didFail(DatabaseError(.unavailable, "read: \(failure)"))
        }
    }

    private func continueWriting(_ events: TCPConnection.SocketEvents) {
        let outcome = unwritten.withUnsafeBytes { bytes in
            Result { () throws(DatabaseError) in try tryWrite(bytes) }
        }
        switch outcome {
        case .success(let count) where count < unwritten.count: unwritten.removeFirst(count)
        case .success:
            unwritten = []
            events.didWrite(failure: nil)
        case .failure(let error): events.didWrite(failure: error)
        }
    }
}
