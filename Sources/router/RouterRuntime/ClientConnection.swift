// Connects a client's socket to its session.

import EventLoop
import KVBase
import RouterCore
import Trust

final class ClientConnection: ClientTransport, TCPConnectionDelegate {
    /// How long the socket keeps reading after its last reply is written, so that the client can notice the end of the
    /// connection before further input resets it.
    private static let linger = Nanoseconds.milliseconds(200)
    /// The largest reply buffer that is kept for the next turn.
    private static let reusedBytesMax = 2 << 10

    private let tcp: TCPConnection
    private unowned let host: RouterLoop
    /// The client's session. Nil once the socket has closed, which ends the reference cycle.
    @exclusivity(unchecked) private var session: ClientSession?
    /// The client's address from the PROXY header.
    private var proxied: SocketAddress?

    init(_ tcp: TCPConnection, host: RouterLoop) {
        self.tcp = tcp
        self.host = host
    }

    /// Configures the socket and opens the client's session. The socket retains this object until it closes.
    func start() {
        tcp.writeHighWaterBytes = FlowControl.unreadBytesHigh
        tcp.writeLowWaterBytes = FlowControl.unreadBytesLow
        tcp.writeBytesMax = FlowControl.outputBytesMax
        tcp.readsOncePerTurn = true
        tcp.delegate = self
        tcp.peerDidEnd = { [unowned self] in session?.drain() }
        if isProxy {
            tcp.preamble = { [unowned self] (bytes) throws(DatabaseError) in
                try readProxyHeader(bytes)
            }
        }
        // Where TLS is required, the session tells plain-text clients so.
        tcp.accept(host.keyring.clients, plain: true)
        session = host.router.openSession(on: self)
    }

    private func readProxyHeader(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int? {
        switch try ProxyHeader.read(bytes) {
        case .incomplete: return nil
        case .missing: return 0
        case .header(let header):
            proxied = header.client
            session?.addressDidChange()
            return header.byteCount
        }
    }

    // MARK: ClientTransport

    var address: SocketAddress { proxied ?? tcp.remoteAddress }
    var localAddress: SocketAddress? { tcp.localAddress }
    var descriptor: Int32? { tcp.descriptor }
    var isOpen: Bool { tcp.isOpen }
    var isSecure: Bool { tcp.isSecure }
    var lacksHandshake: Bool { tcp.lacksHandshake }
    var isProxy: Bool { host.isProxy(tcp) }
    var isLocal: Bool {
        guard proxied?.isOnThisHost(connectedTo: localAddress) != false else { return false }
        return tcp.remoteAddress.isOnThisHost(connectedTo: localAddress)
            || descriptor.map(InheritedSocket.isUnix) == true
    }
    var certificate: (any ClientCertificate)? { tcp.peerCertificate.map(PeerCertificate.init) }
    var pendingWriteBytes: Int { tcp.pendingWriteBytes }
    var writtenBytes: Int { tcp.writtenBytes }

    func write(_ bytes: consuming Bytes) -> Bytes {
        tcp.write(bytes, reusingUpTo: Self.reusedBytesMax)
    }

    func pauseReading() { tcp.pauseReading() }
    func resumeReading() { tcp.resumeReading() }
    func close(after last: consuming Bytes) { tcp.closeAfterWrites(last, linger: Self.linger) }
    func close() { tcp.close() }

    // MARK: TCPConnectionDelegate

    func connectionDidConnect(_ connection: TCPConnection) {}

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        session?.receive(bytes, fillsBuffer: bytes.count == EventLoop.readBytesMax)
    }

    func connectionDidDrain(_ connection: TCPConnection) { session?.transportDidDrain() }

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        session.take()?.transportDidClose(reason: reason)
    }

    func connectionWasAbandoned() { session = nil }
}
