// Host names are looked up on threads of their own.

import CUV
import Glibc
import KVBase
import Synchronization

/// The process-wide order in which the addresses of a host name are tried.
public enum AddressOrder {
    private static let isIPv4First = Atomic(false)

    /// Makes outgoing connections of this process try a host name's IPv4 addresses first. Peers identify a daemon by
    /// its source address, so a daemon that listens only on IPv4 must also connect over IPv4.
    public static func putIPv4First() { isIPv4First.store(true, ordering: .relaxed) }

    /// Returns the `addresses` of a lookup in the order in which to try them.
    static func sorted(_ addresses: [sockaddr_storage]) -> [sockaddr_storage] {
        guard isIPv4First.load(ordering: .relaxed) else { return addresses }
        return addresses.filter { $0.ss_family == AF_INET }
            + addresses.filter { $0.ss_family != AF_INET }
    }
}

/// One look-up of a host name on libuv's thread pool. Keeps its socket alive; the answer is
/// dropped if the socket was closed meanwhile.
final class NameLookup {
    private let socket: UVSocket
    private let request: UnsafeMutablePointer<uv_getaddrinfo_t> = .allocate(capacity: 1)

    static func start(_ socket: UVSocket, _ address: SocketAddress) {
        let lookup = NameLookup(socket)
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        lookup.request.pointee.data = Unmanaged.passRetained(lookup).toOpaque()
        let status = uv_getaddrinfo(
            socket.driver.uv, lookup.request,
            { request, status, list in
                let lookup = Unmanaged<NameLookup>.fromOpaque(request!.pointee.data)
                lookup.takeRetainedValue().finish(status, list)
            }, address.host, String(address.port), &hints)
        if status != 0 {
            Unmanaged.passUnretained(lookup).release()
            socket.lookupFailed(status)
        }
    }

    private init(_ socket: UVSocket) {
        self.socket = socket
    }

    deinit { request.deallocate() }

    private func finish(_ status: Int32, _ list: UnsafeMutablePointer<addrinfo>?) {
        socket.loop.beginWork()
        defer { uv_freeaddrinfo(list) }
        if status == 0, let list {
            socket.didLookUp(SocketAddress.storages(of: list))
        } else {
            socket.lookupFailed(status)
        }
    }
}
