// The client sockets that systemd passes to a router.

import EventLoop
import KVBase
import SystemdSupport

struct InheritedSocket {
    let descriptor: Int32
    /// The address on which the socket listens; nil for a Unix socket.
    let address: SocketAddress?

    /// Returns the listening sockets that systemd has passed. Sockets that other machines can reach come first, because
    /// the router advertises the first.
    static func all() -> [InheritedSocket] {
        let sockets = ServiceManager.listeningSockets.map {
            InheritedSocket(descriptor: $0.descriptor, address: SocketAddress(of: $0.descriptor))
        }
        return sockets.filter { $0.address?.isLoopback == false }
            + sockets.filter { $0.address?.isLoopback == true }
            + sockets.filter { $0.address == nil }
    }
}
