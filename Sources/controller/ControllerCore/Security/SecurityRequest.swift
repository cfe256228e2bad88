import KVBase
import SecurityCore

/// A certificate request, whose keys, hashes and passwords the runtime has already checked.
public struct CertificateRequest: Hashable, Sendable {
    public enum Credential: Hashable, Sendable {
        /// A join token, identified by its number and the SHA-256 of its secret.
        case token(number: UInt64, secretHash: Bytes)
        /// A password, which the runtime has already matched against `verifier`, one of the user's stored password
        /// verifiers.
        case password(verifier: Bytes)
        /// A renewal of an existing certificate. `issuedAt` is the issue time of the presented certificate, if that is
        /// a valid certificate of this cluster for the same key, and otherwise nil.
        case renewal(issuedAt: UInt64?)
        case membership
    }

    public var identity: Identity
    /// SHA-256 of the requester's public key.
    public var key: Bytes
    public var proof: Credential
    /// Whether a daemon with the requested name is connected to the controller from the requester's machine.
    public var isPresent: Bool
    /// The address from which the request came.
    public var address: String

    public init(
        identity: Identity, key: Bytes, proof: Credential, isPresent: Bool, address: String
    ) {
        self.identity = identity
        self.key = key
        self.proof = proof
        self.isPresent = isPresent
        self.address = address
    }
}

/// Permission to sign a certificate. It is given only after the certificate's holder is durably recorded.
public struct CertificateGrant: Hashable, Sendable {
    public var identity: Identity
    /// The number of the signing CA.
    public var authority: UInt32
    /// The issue time in milliseconds since 1970, for the serial number (`CertificateSerial`).
    public var issuedAt: UInt64
    /// The certificate's validity period, in seconds since 1970.
    public var validity: ClosedRange<Int64>
}

/// A security change that an operator requests.
public enum SecurityRequest: Hashable, Sendable {
    /// Accepts both plaintext and mTLS. Carries the new CA if the cluster has no signing CA yet.
    case accept(CertificateAuthority?)
    /// Requires authentication on all connections. The daemons named in `without` need not be ready, and may be cut
    /// off.
    case require(without: [String])
    /// Turns authentication off on all connections.
    case open
    case issue(JoinGrant)
    /// Withdraws the join token with this number.
    case withdraw(UInt64)
    /// Revokes all certificates of the identity.
    case revoke(Identity)
    /// Adds the certificate revocations that were restored from a lost cluster, because this cluster may use the same
    /// CA.
    case inherit([Revocation])
    /// Starts a rotation to this CA. `lost` has the numbers of the CAs whose keys are lost.
    case exchange(CertificateAuthority, lost: Set<UInt32> = [])
    /// Ends a CA rotation, so that the old CA's certificates are no longer trusted.
    case endExchange
    case change(user: String, UserChange)
    case removeUser(String)
}

public struct UserChange: Hashable, Sendable {
    public enum Password: Hashable, Sendable {
        case kept
        /// Replaces all of the user's password verifiers with the given one. Nil removes all passwords.
        case only(Bytes?)
        /// Adds a verifier, and keeps the newest existing one valid too.
        case beside(Bytes)
        /// Keeps only the newest verifier.
        case newest
    }

    /// If true, the user must not exist yet. Otherwise the user must exist.
    public var isNew: Bool
    public var isEnabled: Bool?
    /// The user's new operator role. Nil leaves the role unchanged, and `.some(nil)` removes it.
    public var role: OperatorRole??
    /// The permission rules to set. Each replaces the user's rule with the same pattern and scope, or is added. A rule
    /// without permissions deletes the matching rule.
    public var rules: [AccessRule]
    public var password: Password

    public init(
        isNew: Bool = false, isEnabled: Bool? = nil, role: OperatorRole?? = nil,
        rules: [AccessRule] = [], password: Password = .kept
    ) {
        self.isNew = isNew
        self.isEnabled = isEnabled
        self.role = role
        self.rules = rules
        self.password = password
    }
}

/// A daemon's security status, from which the controller decides when a change may proceed.
public struct SecurityMember: Hashable, Sendable {
    public var identity: Identity
    public var isUp: Bool
    /// The number of the newest `SecurityState` that the daemon is known to have adopted, or 0.
    public var adoptedState: UInt64
    /// Whether the daemon accepts TLS from other daemons. This is always true of routers, to which no daemon connects.
    public var takesTLS: Bool
    /// Whether the daemon is a controller that has the CA root secret, and so can sign for all CAs.
    public var hasRootSecret: Bool
    /// Whether the daemon's connection is unauthenticated.
    public var isPlain: Bool
    /// The certificate that the daemon connected with if it differs from the recorded one, and otherwise nil. They can
    /// differ because a holder of the CA root secret signs its own certificates.
    public var shown: CertificateHolder?

    public init(
        identity: Identity, isUp: Bool, taken: UInt64, takesTLS: Bool, hasRootSecret: Bool,
        isPlain: Bool,
        shown: CertificateHolder? = nil
    ) {
        self.identity = identity
        self.isUp = isUp
        self.adoptedState = taken
        self.takesTLS = takesTLS
        self.hasRootSecret = hasRootSecret
        self.isPlain = isPlain
        self.shown = shown
    }
}

extension SecurityRequest {
    var logDescription: String {
        switch self {
        case .accept: "security accept"
        case .require: "security require"
        case .open: "security disable"
        case .issue(let grant): "a join token for a \(grant.kind.rawValue)"
        case .withdraw(let number): "the revocation of join token \(hex(number))"
        case .revoke(let identity): "the revocation of \(identity)"
        case .inherit: "the revocations of a lost cluster"
        case .exchange: "a CA rotation"
        case .endExchange: "the completion of the CA rotation"
        case .change(let user, _): "a change of user \(user)"
        case .removeUser(let user): "the removal of user \(user)"
        }
    }
}
