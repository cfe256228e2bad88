// TCP addresses in the text form that settings and daemons use.

/// A host and a port. The host is an IPv4 address, an IPv6 address or a name; a name is looked up
/// at each use, so that it may move.
public struct SocketAddress: Hashable, Sendable, CustomStringConvertible {
    /// The host name or IP address. An IPv6 address has no brackets here.
    public let host: String
    public let port: UInt16

    public init(host: String, port: UInt16) {
        self.host = host
        self.port = port
    }

    /// Reads `127.0.0.1:7000`, `[::1]:7000`, `name:7000`, and `:7000` or `*:7000` for every interface
    /// in both families.
    public static func parse(_ text: String) throws(DatabaseError) -> SocketAddress {
        func refuse(_ why: String) -> DatabaseError {
            DatabaseError(.invalidRequest, "address \"\(text)\": \(why)")
        }
        guard let colon = text.lastIndex(of: ":") else { throw refuse("no port") }
        let digits = text[text.index(after: colon)...]
        guard !digits.isEmpty, digits.utf8.allSatisfy({ (0x30...0x39).contains($0) }),
            let port = UInt16(digits)
        else { throw refuse("the port is not a number from 0 to 65535") }
        var host = text[..<colon]
        if host.hasPrefix("[") {
            guard host.hasSuffix("]"), host.count > 2 else { throw refuse("unbalanced brackets") }
            host = host.dropFirst().dropLast()
            guard host.contains(":") else { throw refuse("brackets are for IPv6 addresses") }
        } else if host.contains(":") {
            throw refuse("an IPv6 address must be in brackets")
        }
        guard !host.utf8.contains(where: { $0 <= 0x20 || $0 >= 0x7F }) else {
            throw refuse("the host name contains an invalid character")
        }
        return SocketAddress(host: host.isEmpty || host == "*" ? "::" : String(host), port: port)
    }

    public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// Whether this is a wildcard address, which can be listened on but not connected to.
    public var isEveryInterface: Bool { host == "::" || host == "0.0.0.0" }

    /// Whether the host is a loopback address or `localhost`.
    public var isLoopback: Bool {
        host == "::1" || host == "localhost"
            || host.hasPrefix("127.") && host.utf8.allSatisfy { $0 < 0x3A }
    }

    /// Returns the address at which others can connect to this listener: a wildcard host is replaced by `host`, and any
    /// other address is returned unchanged.
    public func reached(at host: String) -> SocketAddress {
        isEveryInterface ? SocketAddress(host: host, port: port) : self
    }

    /// Replaces a wildcard host in the address `text` with `host`. Any other text is returned unchanged.
    public static func text(_ text: String, reachedAt host: String) -> String {
        guard let address = try? parse(text), address.isEveryInterface else { return text }
        return address.reached(at: host).description
    }
}
