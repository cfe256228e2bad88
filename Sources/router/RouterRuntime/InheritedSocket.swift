// The client sockets that systemd passes to a router.

import EventLoop
import KVBase
import SystemdSupport

struct InheritedSocket {
    let descriptor: Int32
    /// Nil for a Unix socket.
    let address: SocketAddress?

    /// Returns the sockets from systemd. The router advertises the first, so those that other machines can reach come first.
    static func all() -> [InheritedSocket] {
        let sockets = ServiceManager.listeningSockets.map {
            InheritedSocket(descriptor: $0.descriptor, address: SocketAddress(of: $0.descriptor))
        }
        return sockets.filter { $0.address?.isLoopback == false }
            + sockets.filter { $0.address?.isLoopback == true }
            + sockets.filter { $0.address == nil }
    }
}
