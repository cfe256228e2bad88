// What every daemon knows of the cluster's security. The acting controller decides it, and tells each change.

import KVBase

/// Which connections a cluster takes. Raw values are stored and on the wire.
public enum SecurityMode: UInt8, Sendable {
    /// Whoever reaches a port may do everything. So every cluster of the first release is.
    case open = 0
    /// Both forms: who proves who it is has its own rights, who does not may do what it always did.
    case accept = 1
    /// Nobody is heard who does not prove who it is.
    case require = 2

    public var name: String { "\(self)" }
}

/// A certificate that signs those of daemons and users.
public struct Authority: Hashable, Sendable {
    /// An authority is exchanged in these steps, each of them once all daemons have taken the one before.
    public enum Phase: UInt8, Sendable {
        /// Trusted, and signs nothing yet.
        case coming = 1
        case signing = 2
        /// Signs nothing more, and is trusted until nobody holds a certificate of it.
        case leaving = 3
    }

    /// From 1 on; its key follows from this and the seal. 0: an authority of the operator's own, whose key is not here.
    public var number: UInt32
    public var phase: Phase
    /// DER.
    public var certificate: Bytes

    public init(number: UInt32, _ phase: Phase, certificate: Bytes) {
        self.number = number
        self.phase = phase
        self.certificate = certificate
    }
}

/// All certificates of an identity that were issued until then are void.
public struct Revocation: Hashable, Sendable {
    public var identity: Identity
    /// In milliseconds since 1970, as serial numbers of certificates have it (`CertificateSerial`).
    public var through: UInt64

    public init(identity: Identity, through: UInt64) {
        self.identity = identity
        self.through = through
    }
}

/// Serial numbers tell when a certificate was issued: a revocation needs no list of them.
public enum CertificateSerial {
    /// Below the time, drawn by whoever signs: no two certificates of an authority share a number.
    private static let drawnBits = 22

    public static func make(at milliseconds: UInt64, drawn: UInt64) -> UInt64 {
        milliseconds << drawnBits | drawn & (1 << drawnBits - 1)
    }

    /// In milliseconds since 1970.
    public static func issuedAt(_ serial: UInt64) -> UInt64 { serial >> drawnBits }
}

public struct SecurityState: Hashable, Sendable {
    /// Rises with every change: of two states the one with the higher number counts, whoever says it. 0: this daemon
    /// has heard of none.
    public var number: UInt64
    public var mode: SecurityMode
    /// Who dials proves who it is. Not before all daemons take both forms.
    public var dialsSecurely: Bool
    public var authorities: [Authority]
    public var revocations: [Revocation]
    public var users: [User]

    public init(
        number: UInt64 = 0, mode: SecurityMode = .open, dialsSecurely: Bool = false,
        authorities: [Authority] = [], revocations: [Revocation] = [], users: [User] = []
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

    /// The authority whose certificates are issued now.
    public var signing: Authority? { authorities.first { $0.phase == .signing } }

    /// Then the cluster issues nothing, and does not know who has a certificate or until when.
    public var hasOperatorsAuthority: Bool { signing?.number == 0 }

    public func user(named name: String) -> User? { users.first { $0.name == name } }

    /// What nodes are told: clients do not come there, so passwords need not either.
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
            Authority(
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
