// Addresses in the system's form.

import CUV
import Glibc
import KVBase

extension SocketAddress {
    /// The address as a `sockaddr` if the host is numeric; nil if it is a name.
    private var numeric: sockaddr_storage? {
        var storage = sockaddr_storage()
        let status = withUnsafeMutableBytes(of: &storage) { raw in
            host.contains(":")
                ? uv_ip6_addr(
                    host, Int32(port),
                    raw.baseAddress!.assumingMemoryBound(to: sockaddr_in6.self))
                : uv_ip4_addr(
                    host, Int32(port), raw.baseAddress!.assumingMemoryBound(to: sockaddr_in.self))
        }
        return status == 0 ? storage : nil
    }

    /// Whether a peer with this address is on this machine. `local` is this side of its connection. A connection to one
    /// of the machine's own addresses comes from that same address, which the kernel accepts from no other host.
    public func isOnThisHost(connectedTo local: @autoclosure () -> SocketAddress?) -> Bool {
        isLoopback || host == local()?.host
    }

    private func forms(_ hosts: String...) -> [sockaddr_storage] {
        hosts.compactMap { SocketAddress(host: $0, port: port).numeric }
    }

    /// The system addresses to connect to, best first; nil for a host name, which must be looked
    /// up.
    var targets: [sockaddr_storage]? {
        // As a destination, the wildcard address means this machine.
        isEveryInterface ? forms("127.0.0.1", "::1") : numeric.map { [$0] }
    }

    /// Returns the system addresses to try to listen on, in order. A host name is looked up, which may block for
    /// seconds. Throws `exhausted` if no name server responds, and `unavailable` if the lookup fails otherwise.
    func listeningAddresses() throws(DatabaseError) -> [sockaddr_storage] {
        // A socket of IPv6 takes connections of both families; a machine may lack IPv6.
        if host == "::" { return forms("::", "0.0.0.0") }
        if let numeric { return [numeric] }
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        let status = getaddrinfo(host, String(port), &hints, &list)
        guard status == 0, let list else {
            let message = "\(self): \(String(cString: gai_strerror(status)))"
            throw status == EAI_AGAIN
                ? DatabaseError(.exhausted, message) : DatabaseError(.unavailable, message)
        }
        defer { freeaddrinfo(list) }
        return Self.storages(of: list)
    }

    /// Returns all addresses of a `getaddrinfo` result, in its order.
    static func storages(of list: UnsafeMutablePointer<addrinfo>) -> [sockaddr_storage] {
        sequence(first: list, next: { $0.pointee.ai_next }).map { info in
            var storage = sockaddr_storage()
            withUnsafeMutableBytes(of: &storage) { target in
                target.copyMemory(
                    from: UnsafeRawBufferPointer(
                        start: info.pointee.ai_addr, count: Int(info.pointee.ai_addrlen)))
            }
            return storage
        }
    }

    /// Converts a system address, or fails unless it is IPv4 or IPv6. An IPv4-mapped address
    /// becomes an IPv4 address.
    init?(_ storage: sockaddr_storage) {
        let family = Int32(storage.ss_family)
        var text: [CChar] = Array(repeating: 0, count: 64)
        let port: UInt16? = withUnsafeBytes(of: storage) { raw in
            switch family {
            case AF_INET:
                let address = raw.baseAddress!.assumingMemoryBound(to: sockaddr_in.self)
                uv_ip4_name(address, &text, text.count)
                return UInt16(bigEndian: address.pointee.sin_port)
            case AF_INET6:
                let address = raw.baseAddress!.assumingMemoryBound(to: sockaddr_in6.self)
                uv_ip6_name(address, &text, text.count)
                return UInt16(bigEndian: address.pointee.sin6_port)
            default: return nil
            }
        }
        guard let port else { return nil }
        let bytes = text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }
        let host = String(decoding: bytes, as: UTF8.self)
        let mapped = "::ffff:"
        let isMapped = host.hasPrefix(mapped) && host.contains(".")
        self.init(host: isMapped ? String(host.dropFirst(mapped.count)) : host, port: port)
    }

    /// Converts an address from a C library, or fails unless it is IPv4 or IPv6.
    public init?(_ address: UnsafePointer<sockaddr>) {
        let length: Int
        switch Int32(address.pointee.sa_family) {
        case AF_INET: length = MemoryLayout<sockaddr_in>.size
        case AF_INET6: length = MemoryLayout<sockaddr_in6>.size
        default: return nil
        }
        var storage = sockaddr_storage()
        withUnsafeMutableBytes(of: &storage) {
            $0.copyMemory(from: UnsafeRawBufferPointer(start: address, count: length))
        }
        self.init(storage)
    }

    /// Reads the local address of a socket.
    public init?(of descriptor: Int32) {
        var storage = sockaddr_storage()
        var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
        let status = withUnsafeMutableBytes(of: &storage) { raw in
            getsockname(
                descriptor, raw.baseAddress!.assumingMemoryBound(to: sockaddr.self), &length)
        }
        guard status == 0 else { return nil }
        self.init(storage)
    }

    /// Reads a socket's address with `query`, which is `uv_tcp_getsockname` or
    /// `uv_tcp_getpeername`.
    static func of(
        _ tcp: UnsafeMutablePointer<uv_tcp_t>,
        _ query: (
            UnsafePointer<uv_tcp_t>?, UnsafeMutablePointer<sockaddr>?, UnsafeMutablePointer<Int32>?
        ) -> Int32
    ) -> SocketAddress? {
        var storage = sockaddr_storage()
        var length = Int32(MemoryLayout<sockaddr_storage>.size)
        let status = withUnsafeMutableBytes(of: &storage) { raw in
            query(tcp, raw.baseAddress!.assumingMemoryBound(to: sockaddr.self), &length)
        }
        return status == 0 ? SocketAddress(storage) : nil
    }

    /// Calls `body` with a `sockaddr` pointer to `storage`.
    static func withSockaddr(
        _ storage: sockaddr_storage, _ body: (UnsafePointer<sockaddr>) -> Int32
    ) -> Int32 {
        withUnsafeBytes(of: storage) { raw in
            body(raw.baseAddress!.assumingMemoryBound(to: sockaddr.self))
        }
    }
}
