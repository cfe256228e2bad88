// Binds listening sockets directly, so that IPv4 and IPv6 behave alike on every system.

import CUV
import Glibc
import KVBase

public enum BoundSocket {
    /// Binds a non-blocking socket to `address`, and returns its descriptor, which the caller owns, and the bound
    /// address. For port 0, the kernel chooses a port. Throws `unavailable` if the address is taken or not allowed, and
    /// `exhausted` if this machine does not have the address, as may happen while it boots.
    public static func open(
        _ address: SocketAddress
    ) throws(DatabaseError) -> (descriptor: Int32, address: SocketAddress) {
        let type = Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue)
        var failure: Int32 = 0
        for place in try address.listeningAddresses() {
            let descriptor = socket(Int32(place.ss_family), type, 0)
            if descriptor >= 0, bind(descriptor, to: place) {
                return (descriptor, SocketAddress(of: descriptor) ?? address)
            }
            failure = errno
            if descriptor >= 0 { close(descriptor) }
            guard failure == EAFNOSUPPORT || failure == EADDRNOTAVAIL else { break }
        }
        let reason =
            switch failure {
            case EADDRNOTAVAIL: "the address is not assigned to this machine"
            case EADDRINUSE: "the address is already in use"
            default: String(cString: strerror(failure))
            }
        let message = "listen on \(address): \(reason)"
        throw failure == EADDRNOTAVAIL
            ? DatabaseError(.exhausted, message) : DatabaseError(.unavailable, message)
    }

    private static func bind(_ descriptor: Int32, to place: sockaddr_storage) -> Bool {
        func set(_ level: Int32, _ option: Int32, _ value: Int32) -> Bool {
            var value = value
            return setsockopt(
                descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size)) == 0
        }
        let isIPv6 = Int32(place.ss_family) == AF_INET6
        return set(SOL_SOCKET, SO_REUSEADDR, 1)
            // Accept IPv4 connections too, whatever the system's default is.
            && (!isIPv6 || set(Int32(IPPROTO_IPV6), IPV6_V6ONLY, 0))
            && SocketAddress.withSockaddr(place) { address in
                let length =
                    isIPv6 ? MemoryLayout<sockaddr_in6>.size : MemoryLayout<sockaddr_in>.size
                return Glibc.bind(descriptor, address, socklen_t(length))
            } == 0
    }
}
