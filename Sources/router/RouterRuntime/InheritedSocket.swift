// The client sockets that systemd passes to a router.

import EventLoop
import Glibc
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

extension InheritedSocket {
    /// Whether `descriptor` is a Unix socket, whose peer has no address and is always on this host.
    static func isUnix(_ descriptor: Int32) -> Bool {
        var domain: Int32 = 0
        var length = socklen_t(MemoryLayout<Int32>.size)
        return getsockopt(descriptor, SOL_SOCKET, SO_DOMAIN, &domain, &length) == 0
            && domain == AF_UNIX
    }
}
