// Calls about authentication, certificates and join tokens.

import SecurityCore

extension API {
    public struct SecurityStatus: APIRequest {
        public typealias Response = SecurityView
        public static let endpoint = Endpoint(
            "security.status", .viewer, .reads, "Show the authentication mode")

        public init() {}
    }

    public struct EnableAuthentication: APIRequest {
        public static let endpoint = Endpoint(
            "security.accept", .admin, .changes,
            "Enable mTLS, but still accept unauthenticated connections")

        public init() {}
    }

    public struct RequireAuthentication: PlannableRequest {
        public typealias Plan = SecurityView
        public static let endpoint = Endpoint(
            "security.require", .admin, .plans, "Require authentication on all connections")
        /// The names of daemons that have no certificate and that may be disconnected. The change does not wait for
        /// them.
        public var without: [String]?

        public init(without: [String]? = nil) {
            self.without = without
        }
    }

    public struct DisableAuthentication: APIRequest {
        public static let endpoint = Endpoint(
            "security.open", .admin, .changes, "Disable authentication")

        public init() {}
    }

    public struct ListCertificates: APIRequest {
        public typealias Response = CertificatesView
        public static let endpoint = Endpoint(
            "certs.list", .viewer, .reads, "List certificates and join tokens")

        public init() {}
    }

    public struct RevokeCertificates: APIRequest {
        public static let endpoint = Endpoint(
            "certs.revoke", .admin, .changes, "Revoke all certificates of a daemon or user")
        public var name: String
        /// `node`, `router`, `controller` or `user`.
        public var kind: String

        public init(name: String, kind: String) {
            self.name = name
            self.kind = kind
        }
    }

    public struct RotateCA: APIRequest {
        public static let endpoint = Endpoint(
            "certs.rotate", .admin, .changes, "Start a CA rotation")
        /// If this is `new-seal`, the rotation also generates a new CA root secret.
        public var to: String?

        public init(to: String? = nil) {
            self.to = to
        }
    }

    public struct FinishCARotation: APIRequest {
        public static let endpoint = Endpoint(
            "certs.rotate.end", .admin, .changes, "Stop trusting the old CA now")

        public init() {}
    }

    public struct CreateJoinToken: APIRequest {
        public static let endpoint = Endpoint(
            "token.create", .admin, .changes, "Register a join token for a new daemon")
        /// The token's lifetime, in seconds.
        public var seconds: Double
        /// The kind of daemon that may join: `node`, `router` or `controller`.
        public var kind: String
        /// If set, only the daemon of this name may join.
        public var name: String?
        /// SHA-256 of the token's secret, in hexadecimal.
        public var secret: String
        /// The token's ID, chosen by the caller.
        public var number: UInt64

        public init(
            seconds: Double, kind: String, name: String? = nil, secret: String, number: UInt64
        ) {
            self.seconds = seconds
            self.kind = kind
            self.name = name
            self.secret = secret
            self.number = number
        }
    }

    public struct RevokeJoinToken: APIRequest {
        public static let endpoint = Endpoint(
            "token.end", .admin, .changes, "Revoke an unused join token")
        public var number: UInt64

        public init(number: UInt64) {
            self.number = number
        }
    }

    public struct ShareRootSecret: APIRequest {
        public typealias Response = RootSecretView
        public static let endpoint = Endpoint(
            "security.keep", .admin, .reads, "Pass the CA root secret to another controller",
            isServedByStandby: true, isInternal: true)
        /// The CA root secret, in hexadecimal.
        public var secret: String

        public init(secret: String) {
            self.secret = secret
        }
    }
}

public struct SecurityView: Codable, Sendable {
    /// The authentication mode: `open` (off), `accept` (optional) or `require` (mandatory).
    public var mode: String
    /// Whether daemons connect to each other over mTLS.
    public var dialsSecurely: Bool
    public var summary: String
    /// The kvctl command that the operator should run next.
    public var next: Nullable<String>
    public var authorities: [AuthorityView]
    /// The new CA that a rotation would introduce. Absent during a rotation, or if this controller lacks the CA root
    /// secret.
    public var nextAuthority: AuthorityView?
    /// Daemons that requiring authentication would cut off.
    public var obstacles: [ObstacleView]
    /// The peers that connected without authentication in the last 24 h, as far as the active controller has seen them.
    public var strangers: [StrangerView]
    /// The names of the admin users who can log in with a password.
    public var admins: [String]

    public init(
        mode: String, dialsSecurely: Bool, summary: String, next: Nullable<String>,
        authorities: [AuthorityView], obstacles: [ObstacleView], strangers: [StrangerView],
        admins: [String]
    ) {
        self.mode = mode
        self.dialsSecurely = dialsSecurely
        self.summary = summary
        self.next = next
        self.authorities = authorities
        self.obstacles = obstacles
        self.strangers = strangers
        self.admins = admins
    }
}

/// A certificate authority (CA).
public struct AuthorityView: Codable, Sendable {
    /// The CA's sequence number, or 0 for an external CA.
    public var number: UInt32
    /// The CA's phase in a rotation: `coming` (not issuing certificates yet), `signing`, or `leaving` (being retired).
    public var phase: String
    /// SHA-256 of the public key, in hexadecimal.
    public var fingerprint: String
    /// The certificate in PEM format.
    public var certificate: String

    public init(number: UInt32, phase: String, fingerprint: String, certificate: String) {
        self.number = number
        self.phase = phase
        self.fingerprint = fingerprint
        self.certificate = certificate
    }
}

/// A daemon or user that is not ready for a security change.
public struct ObstacleView: Codable, Sendable {
    /// `node`, `router`, `controller` or `user`.
    public var kind: String
    public var name: String
    public var reason: String

    public init(kind: String, name: String, reason: String) {
        self.kind = kind
        self.name = name
        self.reason = reason
    }
}

/// A peer that connected without authentication.
public struct StrangerView: Codable, Sendable {
    /// The peer's name, as the peer itself reports it.
    public var name: String
    public var host: String
    /// When the peer last connected, in Unix milliseconds.
    public var lastSeen: UInt64

    public init(name: String, host: String, lastSeen: UInt64) {
        self.name = name
        self.host = host
        self.lastSeen = lastSeen
    }
}

public struct CertificatesView: Codable, Sendable {
    public var authorities: [AuthorityView]
    public var certificates: [CertificateView]
    public var tokens: [JoinTokenView]
    /// The daemons and users that a CA rotation is waiting for.
    public var missing: [ObstacleView]

    public init(
        authorities: [AuthorityView], certificates: [CertificateView], tokens: [JoinTokenView],
        missing: [ObstacleView]
    ) {
        self.authorities = authorities
        self.certificates = certificates
        self.tokens = tokens
        self.missing = missing
    }
}

public struct CertificateView: Codable, Sendable {
    public var kind: String
    public var name: String
    /// The issue time in Unix milliseconds. Null for controllers, which issue their own
    /// certificates.
    public var issuedAt: Nullable<UInt64>
    public var until: Nullable<UInt64>
    public var authority: Nullable<UInt32>
    /// `good`, `ended` (expired), `revoked`, `none`, or `own` if it was not issued by the cluster.
    public var state: String

    public init(
        kind: String, name: String, issuedAt: Nullable<UInt64>, until: Nullable<UInt64>,
        authority: Nullable<UInt32>, state: String
    ) {
        self.kind = kind
        self.name = name
        self.issuedAt = issuedAt
        self.until = until
        self.authority = authority
        self.state = state
    }
}

public struct JoinTokenView: Codable, Sendable {
    /// The token's ID, as 16 hexadecimal digits.
    public var number: String
    public var kind: String
    /// The only daemon name that may join, or null to allow any unused name.
    public var name: Nullable<String>
    public var until: UInt64
    public var usedBy: Nullable<String>

    public init(
        number: String, kind: String, name: Nullable<String>, until: UInt64,
        usedBy: Nullable<String>
    ) {
        self.number = number
        self.kind = kind
        self.name = name
        self.until = until
        self.usedBy = usedBy
    }
}

/// A controller's report of the version of its security state, and of the CAs for which it can sign.
public struct RootSecretView: Codable, Sendable {
    public var name: String
    /// The version of the controller's security state.
    public var number: UInt64
    /// The numbers of the CAs whose root secret the controller has.
    public var signs: [UInt32]

    public init(name: String, number: UInt64, signs: [UInt32]) {
        self.name = name
        self.number = number
        self.signs = signs
    }
}
