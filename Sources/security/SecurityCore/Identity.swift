import KVBase

/// The holder of a certificate, which one URI names, such as `rangekeeper://node/node-7`. It has no address, because
/// addresses change. The cluster follows from the CA, or from the certificate's subject.
public struct Identity: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The kind of holder. The raw values appear in certificates.
    public enum Kind: String, CaseIterable, Sendable {
        case node, router, controller
        /// A person or a program, whose permissions are in the cluster's `User` of that name.
        case user
    }

    public var kind: Kind
    public var name: String

    /// `name` must satisfy `isValidName`.
    public init(_ kind: Kind, _ name: String) {
        self.kind = kind
        self.name = name
    }

    private static let scheme = "rangekeeper://"

    /// Parses the format that `uri` writes, and fails for any other.
    public init?(uri: String) {
        guard uri.hasPrefix(Self.scheme) else { return nil }
        let parts = uri.dropFirst(Self.scheme.count)
            .split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, let kind = Kind(rawValue: String(parts[0])),
            Self.isValidName(String(parts[1]))
        else { return nil }
        self.init(kind, String(parts[1]))
    }

    /// Parses the identity among a certificate's URIs. Fails unless exactly one has the scheme `rangekeeper://` and is
    /// valid. Other URIs, such as SPIFFE IDs, are ignored.
    public init?(among uris: [String]) {
        let own = uris.filter { $0.lowercased().hasPrefix(Self.scheme) }
        guard own.count == 1 else { return nil }
        self.init(uri: own[0])
    }

    public var uri: String { "\(Self.scheme)\(kind.rawValue)/\(name)" }

    /// The form for messages, such as `node node-7`.
    public var description: String { "\(kind.rawValue) \(name)" }

    /// Whether `name` has only ASCII letters, digits, `-`, `_`, `.`, `@` and `~`, and is no longer than a daemon's name
    /// may be. Names appear in URIs, logs and files.
    public static func isValidName(_ name: String) -> Bool {
        !name.isEmpty && name.utf8.count <= Limits.daemonNameBytesMax
            && name.utf8.allSatisfy { byte in
                switch byte {
                case 0x30...0x39, 0x41...0x5A, 0x61...0x7A: true
                default: "-_.@~".utf8.contains(byte)
                }
            }
    }

    public static func < (a: Identity, b: Identity) -> Bool {
        (a.kind.rawValue, a.name) < (b.kind.rawValue, b.name)
    }
}

extension Identity {
    public func encode(into writer: inout ByteWriter) { writer.write(uri) }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let text = try reader.readString()
        guard let identity = Identity(uri: text) else {
            throw DatabaseError(
                .malformed,
                "protocol error: '\(text)' is not a valid identity URI of a daemon or user")
        }
        self = identity
    }
}
