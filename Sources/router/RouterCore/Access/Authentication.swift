// Who the client of one connection is.

import KVBase
import SecurityCore

struct Authentication {
    enum Credential {
        case none
        case password(AccessPolicy.PasswordLogin)
        case certificate(any ClientCertificate)
    }

    /// What a new access policy means for a connection.
    enum Renewal {
        /// The connection stays open with this account. If that is nil, the client has to log in again.
        case proceed(Account?, Credential)
        case disconnect
    }

    /// The account that the client uses; nil while the client has yet to log in.
    private(set) var account: Account?
    /// Whether the client has all permissions on all keys. This copies the account's flag to save a memory load per
    /// command.
    private(set) var isFree = false
    /// Whether the router has determined if the client uses TLS, and with which certificate.
    private(set) var isIdentified = false
    /// Whether the client is refused because it uses plain text although TLS is required.
    private(set) var isBarred = false
    /// Whether the client's certificate has expired since the login.
    private(set) var hasExpired = false
    private var credential = Credential.none
    /// Tracks the bytes, commands and time that the client has used before logging in; nil unless a login is pending.
    private var allowance: LoginAllowance?
    /// Whether the client has sent a command that needs an account.
    private var hasRequested = false

    /// The name of the client's user. As in Redis, a client that has not logged in counts as the default user.
    var userName: String { account?.name ?? User.defaultName }

    /// Whether the client has logged in with a password or a certificate.
    var hasCredential: Bool { if case .none = credential { false } else { true } }

    // MARK: Identity

    mutating func identify(isBarred: Bool) {
        isIdentified = true
        self.isBarred = isBarred
    }

    mutating func setAccount(_ account: Account?, _ credential: Credential) {
        invariant(isIdentified)
        self.account = account
        self.credential = credential
        isFree = account?.isFree ?? false
    }

    /// Decides what a changed access policy means for this connection. `accountCache` caches accounts by certificate:
    /// thousands of clients may share one, and its signature may have to be checked.
    func renewal(under access: AccessPolicy, accountCache: inout [Bytes: Account?]) -> Renewal {
        guard !isBarred else { return .proceed(nil, .none) }
        let successor: Account?
        switch credential {
        case .none:
            return .proceed(
                account == nil ? access.anonymousAccount : access.formerAnonymousAccount, .none)
        case .password(let login): successor = access.successor(of: login)
        case .certificate(let certificate):
            successor = accountCache[certificate.der, default: try? access.account(of: certificate)]
            accountCache.updateValue(successor, forKey: certificate.der)
        }
        return successor == nil ? .disconnect : .proceed(successor, credential)
    }

    /// Returns whether the certificate that the client logged in with has expired, and records that in `hasExpired`.
    /// `wallClock` is in nanoseconds since 1970.
    mutating func checkExpiry(at wallClock: UInt64) -> Bool {
        if case .certificate(let certificate) = credential, certificate.hasExpired(at: wallClock) {
            hasExpired = true
        }
        return hasExpired
    }

    mutating func recordRequest() { hasRequested = true }

    /// Whether requiring authentication and TLS would break this client: it has sent commands, and has no credential or
    /// no encryption.
    func reliesOnOpenAccess(isEncrypted: @autoclosure () -> Bool) -> Bool {
        guard hasRequested else { return false }
        if case .none = credential { return true }
        return !isEncrypted()
    }

    // MARK: Limits before login

    var isLoginPending: Bool { allowance != nil }
    /// The bytes received while a login is pending; nil if none is.
    var bytesBeforeLogin: Int? { allowance?.receivedBytes }

    mutating func setLoginPending(_ isPending: Bool) {
        invariant(isPending != isLoginPending, "a client must not get a new allowance")
        allowance = isPending ? LoginAllowance() : nil
    }

    mutating func countRead(of byteCount: Int) { allowance?.countRead(of: byteCount) }
    mutating func countHealthCheck() { allowance?.countHealthCheck() }
    mutating func admitCommand() -> Bool { allowance?.admitCommand() ?? true }

    func exceedsAllowance(announcedBytes: Int) -> Bool {
        allowance?.isExceeded(announcedBytes: announcedBytes) ?? false
    }

    /// Adds `interval` to the time that a login has been pending. Returns false once that exceeds `timeout`.
    mutating func wait(_ interval: Nanoseconds, timeout: Nanoseconds) -> Bool {
        allowance?.wait(interval, timeout: timeout) ?? true
    }
}
