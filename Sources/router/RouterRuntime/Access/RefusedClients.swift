import Cryptography
import EventLoop
import KVBase

/// Tells refused clients that the router has too many connections. It keeps a few connections open until their first
/// bytes show whether they use TLS. The other connections get the error in plain text at once.
final class RefusedClients: TCPConnectionDelegate {
    /// The most refused connections that are held open. They use descriptors from the router's reserve.
    private static let connectionsMax = 16
    /// A client that is silent for this long is taken to use plain text.
    private static let silenceMax = Nanoseconds.seconds(1)
    private static let lifetimeMax = Nanoseconds.seconds(3)
    private static let linger = Nanoseconds.milliseconds(200)
    private static let reply = Bytes("-ERR max number of clients reached\r\n".utf8)

    private let loop: EventLoop
    private var count = 0

    init(loop: EventLoop) { self.loop = loop }

    /// Sends the "max number of clients" error on `connection` and closes it. With `security`, it first waits to see
    /// whether the client uses TLS, if descriptors allow. `candidates` is the number of sessions beyond the client
    /// limit, which use the same reserve of descriptors.
    func add(_ connection: TCPConnection, security: TLSContext?, isProxy: Bool, candidates: Int) {
        let reserved = min(candidates, Self.connectionsMax / 2)
        guard let security, count + reserved < Self.connectionsMax else {
            connection.write(Self.reply)
            return connection.closeAfterWrites()
        }
        count += 1
        connection.delegate = self
        if isProxy {
            connection.preamble = { (bytes) throws(DatabaseError) in
                switch try ProxyHeader.read(bytes) {
                case .incomplete: return nil
                case .missing: return 0
                case .header(let header): return header.byteCount
                }
            }
        }
        connection.accept(security, plain: true)
        respond(connection, after: Self.silenceMax)
        loop.schedule(after: Self.lifetimeMax) { [weak connection] in connection?.close() }
    }

    private func respond(_ connection: TCPConnection, after delay: Nanoseconds) {
        loop.schedule(after: delay) { [weak connection] in
            connection?.closeAfterWrites(Self.reply, linger: Self.linger)
        }
    }

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        connection.pauseReading()
        respond(connection, after: .zero)
    }

    func connectionDidConnect(_ connection: TCPConnection) {}
    func connectionDidDrain(_ connection: TCPConnection) {}
    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) { count -= 1 }
}
