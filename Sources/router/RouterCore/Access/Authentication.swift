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
        /// Without an account, the client has to log in again.
        case proceed(Account?, Credential)
        case disconnect
    }

    /// Nil while the client has yet to log in.
    private(set) var account: Account?
    /// Has all permissions on all keys. A copy of the account's flag, for the data path.
    private(set) var isFree = false
    /// It is known whether the client uses TLS, and with which certificate.
    private(set) var isIdentified = false
    /// Uses plain text where TLS is required.
    private(set) var isBarred = false
    /// The certificate expired after the login.
    private(set) var hasExpired = false
    private var credential = Credential.none
    /// Nil unless a login is pending.
    private var allowance: LoginAllowance?
    /// Has sent a command that needs an account.
    private var hasRequested = false

    /// As in Redis, anonymous clients are the default user.
    var userName: String { account?.name ?? User.defaultName }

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

    /// `judged` caches accounts by certificate: thousands of clients may share one, and its signature may have to be
    /// checked.
    func renewal(under access: AccessPolicy, judged: inout [Bytes: Account?]) -> Renewal {
        guard !isBarred else { return .proceed(nil, .none) }
        let successor: Account?
        switch credential {
        case .none: return .proceed(account == nil ? access.stranger : access.formerStranger, .none)
        case .password(let login): successor = access.successor(of: login)
        case .certificate(let certificate):
            successor = judged[certificate.der, default: try? access.account(of: certificate)]
            judged.updateValue(successor, forKey: certificate.der)
        }
        return successor == nil ? .disconnect : .proceed(successor, credential)
    }

    /// Returns whether the certificate has expired. `wallClock`: in nanoseconds since 1970.
    mutating func checkExpiry(at wallClock: UInt64) -> Bool {
        if case .certificate(let certificate) = credential, certificate.hasExpired(at: wallClock) {
            hasExpired = true
        }
        return hasExpired
    }

    mutating func recordRequest() { hasRequested = true }

    /// Whether requiring authentication and TLS would break this client.
    func reliesOnOpenAccess(isEncrypted: @autoclosure () -> Bool) -> Bool {
        guard hasRequested else { return false }
        if case .none = credential { return true }
        return !isEncrypted()
    }

    // MARK: Limits before login

    var isLoginPending: Bool { allowance != nil }
    /// Nil unless a login is pending.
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

    /// False once the login has been pending for more than `timeout`.
    mutating func wait(_ interval: Nanoseconds, timeout: Nanoseconds) -> Bool {
        allowance?.wait(interval, timeout: timeout) ?? true
    }
}
