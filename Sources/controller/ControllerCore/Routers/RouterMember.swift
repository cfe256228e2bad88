import KVBase

/// Identifies a router. Its name alone does not: routers left at the default name share it.
public struct RouterIdentity: Hashable, Comparable, Sendable {
    public let name: String
    /// The client and admin addresses; empty if the router has none.
    public let resp: String
    public let admin: String

    public init(name: String, resp: String, admin: String) {
        self.name = bounded(name)
        self.resp = bounded(resp)
        self.admin = bounded(admin)
    }

    public static func < (left: Self, right: Self) -> Bool {
        (left.name, left.resp, left.admin) < (right.name, right.resp, right.admin)
    }

    /// Whether both routers listen on the same addresses. Loopback addresses do not count, because
    /// every machine has its own.
    func hasAddresses(of other: Self) -> Bool {
        resp == other.resp && admin == other.admin
            && [resp, admin].contains { (try? SocketAddress.parse($0))?.isLoopback == false }
    }
}

public struct ConnectedRouter: Hashable, Sendable {
    public let identity: RouterIdentity
    public let version: String

    public init(_ identity: RouterIdentity, version: String) {
        self.identity = identity
        self.version = bounded(version)
    }
}

public struct RouterMember: Hashable, Sendable {
    public enum State: UInt8, CaseIterable, Sendable {
        case up = 1
        /// The router disconnected without announcing a shutdown.
        case down = 2
        case stopped = 3
    }

    /// The metadata keys of all members start with this.
    public static let keyPrefix = StoreKey.routerPrefix

    public var identity: RouterIdentity
    public var version: String
    public var state: State
    /// When the router entered `state`, in milliseconds since 1970.
    public var since: UInt64

    func encode(into writer: inout ByteWriter) {
        writer.write(identity.name)
        writer.write(identity.resp)
        writer.write(identity.admin)
        writer.write(version)
        writer.write(state.rawValue)
        writer.write(since)
    }
}

extension RouterMember {
    public init(decoding value: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
            RouterMember(
                identity: RouterIdentity(
                    name: try reader.readString(), resp: try reader.readString(),
                    admin: try reader.readString()),
                version: try reader.readString(), state: try reader.readEnum(),
                since: try reader.readUInt64())
        }
    }
}

/// Truncates a name, address or version that a router sent, to limit how much a router can add to the metadata. The
/// limit leaves room for any host name with a port.
private func bounded(_ text: String) -> String {
    text.utf8.count <= 260 ? text : String(text.unicodeScalars.prefix(260))
}
