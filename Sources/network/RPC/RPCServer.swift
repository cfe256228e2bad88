// The accepting side of framed connections.

import EventLoop
import Glibc
import KVBase
import WireProtocol

public final class RPCServer {
    private let listener: TCPListener

    /// Listens at `address`. `hello` is called again for each connection, since a node may learn
    /// its identity late. `accept` returns the connection's delegate, which the caller keeps alive.
    public init(
        transport: RPCTransport, address: SocketAddress, hello: @escaping () -> Hello,
        accept: @escaping (RPCConnection) -> any RPCConnectionDelegate
    ) throws(DatabaseError) {
        listener = try TCPListener(loop: transport.loop, address: address, backlog: 1_024) { tcp in
            let hello = hello()
            let connection = RPCConnection(accepted: tcp, transport: transport, hello: hello)
            let descriptorsMax = RPCServer.descriptorsMax
            // A quarter of the descriptors is kept for files and outgoing connections, so that incoming ones
            // cannot stop the log and the engines.
            guard Int(tcp.descriptor ?? 0) < descriptorsMax / 4 * 3 else {
                return connection.close(
                    DatabaseError(
                        .exhausted,
                        "connection rejected: \(hello.name) is close to its open file limit; raise"
                            + " the limit (LimitNOFILE=)"))
            }
            transport.didAccept(connection, descriptorsMax: descriptorsMax)
            connection.delegate = accept(connection)
        }
    }

    private static var descriptorsMax: Int {
        var limit = rlimit()
        guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else {
            return .max
        }
        return Int(clamping: limit.rlim_cur)
    }

    public var localAddress: SocketAddress { listener.localAddress }

    /// Stops accepting; open connections stay.
    public func close() { listener.close() }
}
