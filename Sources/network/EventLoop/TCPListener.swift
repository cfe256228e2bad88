import KVBase

/// Accepts TCP connections on one address until `close`.
public final class TCPListener {
    /// The listening address, with the port that the kernel chose if 0 was asked for.
    public var localAddress: SocketAddress { socket.localAddress }
    /// The number of connections that could not be accepted, usually for lack of file descriptors.
    public private(set) var acceptFailures: UInt64 = 0
    private let socket: any ListeningSocket

    /// Binds to `address` and listens. `accept` runs on the loop for each new connection, and must set the connection's
    /// delegate; reading starts when `accept` returns. Throws `unavailable` if the address is taken, unknown or not
    /// allowed, and `exhausted` if this machine does not have the address yet or no name server responds.
    public convenience init(
        loop: EventLoop, address: SocketAddress, backlog: Int = 1024,
        accept: @escaping (TCPConnection) -> Void
    ) throws(DatabaseError) {
        self.init(loop, try loop.driver.listen(at: address, backlog: backlog), accept)
    }

    /// Listens on a bound socket that was opened elsewhere, and takes ownership of it. If `backlog` is nil, a socket
    /// that already listens, as with socket activation, keeps its backlog.
    public convenience init(
        loop: EventLoop, adoptingFileDescriptor descriptor: Int32, backlog: Int? = nil,
        accept: @escaping (TCPConnection) -> Void
    ) throws(DatabaseError) {
        let socket = try UVListener(driver: loop.libuv, adopting: descriptor, backlog: backlog)
        self.init(loop, socket, accept)
    }

    private init(
        _ loop: EventLoop, _ socket: any ListeningSocket,
        _ accept: @escaping (TCPConnection) -> Void
    ) {
        self.socket = socket
        socket.accept = { [self] accepted in
            guard let accepted else {
                acceptFailures += 1
                return
            }
            let connection = TCPConnection(loop: loop, accepted: accepted)
            accept(connection)
            connection.startReading()
        }
    }

    /// Stops accepting; connections accepted before live on. Idempotent.
    public func close() { socket.close() }
}
