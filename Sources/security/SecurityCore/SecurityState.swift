import KVBase

/// Which connections a cluster accepts. The raw values are stored and sent on the wire.
public enum SecurityMode: UInt8, Sendable {
    /// Any client that reaches a port may do everything.
    case open = 0
    /// Authentication is optional. Authenticated peers get their own permissions; others keep their
    /// previous access.
    case accept = 1
    case require = 2

    public var name: String { "\(self)" }
}

/// A CA that signs daemon and user certificates.
public struct CertificateAuthority: Hashable, Sendable {
    /// The phases of CA rotation. Each starts once all daemons have applied the previous one.
    public enum Phase: UInt8, Sendable {
        /// The CA is trusted, but does not sign yet.
        case coming = 1
        case signing = 2
        /// The CA no longer signs, but is trusted until none of its certificates is in use.
        case leaving = 3
    }

    /// The CA's number. Its key is derived from this number and the root secret. The cluster's own CAs count from 1; 0
    /// is an external CA, whose key the cluster does not hold.
    public var number: UInt32
    public var phase: Phase
    /// The CA's certificate in DER.
    public var certificate: Bytes

    public init(number: UInt32, _ phase: Phase, certificate: Bytes) {
        self.number = number
        self.phase = phase
        self.certificate = certificate
    }
}

/// Revokes all certificates issued to an identity up to a given time.
public struct Revocation: Hashable, Sendable {
    public var identity: Identity
    /// The issue time up to which certificates are revoked, in milliseconds since 1970.
    public var through: UInt64

    public init(identity: Identity, through: UInt64) {
        self.identity = identity
        self.through = through
    }
}

/// Encodes the issue time in serial numbers, so that a revocation needs no list of certificates.
public enum CertificateSerial {
    /// The number of low bits, below the issue time, that the signer fills randomly to keep serial numbers unique.
    private static let randomBits = 22

    public static func make(at milliseconds: UInt64, drawn: UInt64) -> UInt64 {
        milliseconds << randomBits | drawn & (1 << randomBits - 1)
    }

    /// Returns when the certificate with this serial number was issued, in milliseconds since 1970.
    public static func issuedAt(_ serial: UInt64) -> UInt64 { serial >> randomBits }
}

/// The security mode, CAs, revocations and users, which the active controller distributes to all daemons.
public struct SecurityState: Hashable, Sendable {
    /// The version of the state, which increases with every change. Daemons keep the highest; 0 means none received
    /// yet.
    public var number: UInt64
    public var mode: SecurityMode
    /// Outgoing connections use mTLS. Enabled only once all daemons accept it.
    public var dialsSecurely: Bool
    public var authorities: [CertificateAuthority]
    public var revocations: [Revocation]
    public var users: [User]

    public init(
        number: UInt64 = 0, mode: SecurityMode = .open, dialsSecurely: Bool = false,
        authorities: [CertificateAuthority] = [], revocations: [Revocation] = [], users: [User] = []
    ) {
        self.number = number
        self.mode = mode
        self.dialsSecurely = dialsSecurely
        self.authorities = authorities
        self.revocations = revocations
        self.users = users
    }

    public func isRevoked(_ identity: Identity, issuedAt: UInt64) -> Bool {
        revocations.contains { $0.identity == identity && issuedAt <= $0.through }
    }

    /// The CA that currently issues certificates.
    public var signing: CertificateAuthority? { authorities.first { $0.phase == .signing } }

    /// Whether the CA is external, in which case the cluster neither issues nor tracks certificates.
    public var hasOperatorsAuthority: Bool { signing?.number == 0 }

    public func user(named name: String) -> User? { users.first { $0.name == name } }

    /// The state sent to nodes, which serve no clients and so need no passwords.
    public var withoutPasswords: SecurityState {
        var state = self
        for index in state.users.indices { state.users[index].passwords = [] }
        return state
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(mode.rawValue)
        writer.write(dialsSecurely)
        writer.write(list: authorities) { writer, authority in
            writer.write(authority.number)
            writer.write(authority.phase.rawValue)
            writer.write(authority.certificate)
        }
        writer.write(list: revocations) { writer, revocation in
            revocation.identity.encode(into: &writer)
            writer.write(revocation.through)
        }
        writer.write(list: users) { writer, user in user.encode(into: &writer) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        mode = try reader.readEnum()
        dialsSecurely = try reader.readBool()
        authorities = try reader.readList(elementBytesMin: 9) { (reader) throws(DatabaseError) in
            CertificateAuthority(
                number: try reader.readUInt32(), try reader.readEnum(),
                certificate: try reader.readBytes())
        }
        revocations = try reader.readList(elementBytesMin: 12) { (reader) throws(DatabaseError) in
            Revocation(
                identity: try Identity(from: &reader), through: try reader.readUInt64())
        }
        users = try reader.readList(elementBytesMin: 14) { (reader) throws(DatabaseError) in
            try User(from: &reader)
        }
    }
}
