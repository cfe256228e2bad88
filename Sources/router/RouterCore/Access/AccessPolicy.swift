import KVBase
import SecurityCore

/// Maps credentials to accounts, from the cluster's users and this router's settings. It is rebuilt when they change.
struct AccessPolicy {
    /// What a login with a given user name requires, as determined before the password is checked.
    enum Claim {
        /// The login succeeds without a password.
        case accepted(Account)
        /// The login succeeds if the password matches this secret.
        case password(PasswordCheck.Secret, Account)
        /// The login fails whatever the password is.
        case unknownUser
    }

    /// The credential that a session logged in with.
    struct PasswordLogin {
        fileprivate let user: String
        /// The verifier that the password matched; nil if it matched the setting `auth.password`.
        fileprivate let verifier: Bytes?
        /// The time of the user's latest revocation as of the login, in milliseconds since 1970, or zero. A later value
        /// ends the session; this comparison needs no synchronized clocks.
        fileprivate let revokedThrough: UInt64
    }

    let state: SecurityState
    /// The setting `auth.password`; nil if it is not set.
    private let ownPassword: Bytes?
    private let accounts: [String: Account]
    /// The time of each user's latest revocation, in milliseconds since 1970, by user name.
    private let revokedThrough: [String: UInt64]
    /// The CAs that are no longer trusted, in DER.
    let formerAuthorities: [Bytes]
    /// The account of the default user if the cluster has no user `default`. It has all permissions.
    private let implicitDefault = Account(free: User.defaultName)

    init(
        _ state: SecurityState = SecurityState(), ownPassword: Bytes? = nil,
        formerAuthorities: [Bytes] = []
    ) {
        self.state = state
        self.ownPassword = ownPassword
        self.formerAuthorities = formerAuthorities
        revokedThrough = Dictionary(
            state.revocations.filter { $0.identity.kind == .user }.map {
                ($0.identity.name, $0.through)
            },
            uniquingKeysWith: max)
        accounts = Dictionary(
            state.users.filter(\.isEnabled).map { ($0.name, Account($0)) }, uniquingKeysWith: { $1 }
        )
    }

    /// Whether this router has just joined a cluster that requires authentication, and has not received the cluster's
    /// users yet.
    var isUninitialized: Bool { state.number == 0 && state.mode == .require }

    private var hasDefaultUser: Bool { state.user(named: User.defaultName) != nil }

    /// Whether a user other than an admin exists. Until one does, a login that needs no password may give any unknown
    /// user name.
    private var hasClients: Bool { state.users.contains { $0.role != .admin } }

    /// The account of a client that has presented no credentials; nil if clients must authenticate.
    var anonymousAccount: Account? {
        hasDefaultUser || ownPassword == nil ? formerAnonymousAccount : nil
    }

    /// The account of a client without credentials if `auth.password` is ignored, as it is for a client that connected
    /// before that setting was set; nil if such a client must authenticate.
    var formerAnonymousAccount: Account? {
        guard state.mode != .require else { return nil }
        guard let user = state.user(named: User.defaultName) else { return implicitDefault }
        return user.passwords.isEmpty ? accounts[user.name] : nil
    }

    /// Returns the record of a successful login. `match` is the entry of the account's secret that the password matched.
    func login(as account: Account, matching match: Bytes) -> PasswordLogin {
        PasswordLogin(
            user: account.name, verifier: account.isUser ? match : nil,
            revokedThrough: revokedThrough[account.name] ?? 0)
    }

    /// Returns the account that a session with this earlier password login has under the current policy; nil if the
    /// session must end.
    func successor(of login: PasswordLogin) -> Account? {
        guard revokedThrough[login.user] ?? 0 <= login.revokedThrough else { return nil }
        guard let verifier = login.verifier else {
            // `auth.password` holds one password, so rotating it relies on sessions surviving a reload.
            // It counts for nothing once the cluster has a user `default`.
            return hasDefaultUser ? formerAnonymousAccount : implicitDefault
        }
        return accounts[login.user].flatMap { $0.verifiers.contains(verifier) ? $0 : nil }
    }

    static let uninitialized = DatabaseError(
        .unavailable, "this router has not loaded the cluster's users yet: try again")

    func claim(_ name: String) -> Claim {
        if let user = state.user(named: name) {
            guard let account = accounts[name] else { return .unknownUser }
            guard user.passwords.isEmpty else {
                return .password(.verifiers(user.passwords), account)
            }
            // Any other user without a password must log in with a certificate.
            return name == User.defaultName && state.mode != .require
                ? .accepted(account) : .unknownUser
        }
        if let ownPassword, !hasDefaultUser {
            return name == User.defaultName
                ? .password(.text(ownPassword), implicitDefault) : .unknownUser
        }
        // Client libraries send a configured user name even where none is required.
        guard !hasDefaultUser, name == User.defaultName || !hasClients, let anonymousAccount else {
            return .unknownUser
        }
        return .accepted(anonymousAccount)
    }

    /// Returns the account for a client certificate; nil if it has no identity, or belongs to a node or router. A
    /// controller's certificate gets all permissions. Throws if the certificate is revoked or no longer trusted, or if
    /// its user may not log in.
    func account(of certificate: any ClientCertificate) throws(DatabaseError) -> Account? {
        guard let identity = certificate.identity else { return nil }
        func refuse(_ why: String) -> DatabaseError {
            DatabaseError(
                .unauthenticated, "the certificate of \(identity) is no longer valid: \(why)")
        }
        guard !certificate.isRevoked(in: state) else {
            throw refuse("it was revoked")
        }
        guard !formerAuthorities.contains(where: certificate.isSigned) else {
            throw refuse("its CA is no longer trusted")
        }
        switch identity.kind {
        case .user where isUninitialized: throw Self.uninitialized
        case .user:
            guard let account = accounts[identity.name] else {
                throw refuse("no such user, or the user is disabled")
            }
            return account
        // Root on a controller's machine, who can make any user.
        case .controller: return Account(free: "controller/\(identity.name)")
        case .node, .router: return nil
        }
    }
}
