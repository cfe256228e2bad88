import KVBase
import SecurityCore

/// A certificate that the TLS handshake has verified.
public protocol ClientCertificate {
    var der: Bytes { get }
    var identity: Identity? { get }
    /// The last second in which the certificate is valid, in seconds since 1970.
    var notAfter: Int64 { get }
    func isRevoked(in state: SecurityState) -> Bool
    /// Whether `authority`, a CA certificate in DER, has signed this certificate.
    func isSigned(by authority: Bytes) -> Bool
}

extension ClientCertificate {
    /// Whether the certificate has expired at `wallClock`, in nanoseconds since 1970.
    func hasExpired(at wallClock: UInt64) -> Bool { notAfter < Int64(wallClock / 1_000_000_000) }
}

public enum PasswordCheck {
    /// The size limit of a password, which stays in memory while it waits for its check.
    static let bytesMax = 4_096
    static let overloadDelay = Nanoseconds.seconds(1)

    /// What a password is compared with.
    public enum Secret: Equatable, Sendable {
        /// The user's stored password hashes, in the format of `Password`.
        case verifiers([Bytes])
        /// The value of the setting `auth.password`.
        case text(Bytes)
        /// The user does not exist, or has no password. The check must take as long as any other.
        case none
    }

    /// A client that waits for a check. The check is skipped once no client waits for it.
    public struct Waiter {
        public var isWaiting: () -> Bool
        /// Receives the entry of the secret that the password matched, or nil if the password is wrong.
        public var completion: (_ match: Bytes?) -> Void
    }

    public enum Verdict: Equatable, Sendable {
        case accepted(match: Bytes)
        /// The result follows through the waiter's `completion`.
        case pending
        /// Too many passwords are waiting to be checked. The session refuses the client after `overloadDelay`, and
        /// closes its connection.
        case overloaded
    }
}
