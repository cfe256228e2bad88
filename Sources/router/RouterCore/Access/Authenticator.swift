import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// Logs a connection in, and applies later changes of users and certificates to it.
///
/// A user certificate logs the connection in; AUTH and HELLO can switch users later. `CommandTable` declares the
/// permissions that each command needs on its keys, and `Connection` checks them.
final class Authenticator {
    private let router: Router
    private let connection: Connection
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let executors: LazyExecutors

    init(
        _ connection: Connection, _ pipeline: Pipeline, _ usage: UsageRecorder,
        _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.connection, self.pipeline, self.usage) = (connection, pipeline, usage)
        self.executors = executors
    }

    private func setAccount(_ account: Account?, _ credential: Authentication.Credential) {
        usage.endAttribution()
        connection.authentication.setAccount(account, credential)
        router.userDidChange(of: connection)
        setLoginPending(account == nil)
    }

    /// Logs in with the connection's certificate, or anonymously where that is allowed.
    func identify() {
        if connection.transport.isSecure, !connection.authentication.isIdentified {
            router.statistics.handshakes += 1
        }
        connection.authentication.identify(isBarred: connection.lacksRequiredTLS)
        setAccount(connection.authentication.isBarred ? nil : connection.anonymousAccount, .none)
        guard let certificate = connection.transport.certificate else { return }
        do throws(DatabaseError) {
            guard let known = try router.access.account(of: certificate) else { return }
            // RESET logs in again, possibly long after the handshake checked this.
            guard !certificate.hasExpired(at: router.host.wallClock) else {
                throw DatabaseError(.unauthenticated, "the client certificate has expired")
            }
            setAccount(known, .certificate(certificate))
            router.statistics.certificateLogins += 1
        } catch {
            connection.recordRefusal(.certificate, error.message)
            pipeline.fail(error)
        }
    }

    /// Reevaluates the client's login after users or settings have changed: updates its account, or disconnects it if
    /// its credential is no longer valid. `accountCache` caches accounts by certificate.
    func accessDidChange(accountCache: inout [Bytes: Account?]) {
        guard connection.authentication.isIdentified else { return classifySilentClient() }
        connection.authentication.identify(isBarred: connection.lacksRequiredTLS)
        switch connection.authentication.renewal(under: router.access, accountCache: &accountCache)
        {
        case .proceed(_, .none) where !connection.mayBeAnonymous: setAccount(nil, .none)
        case .proceed(let successor, let credential):
            let former = connection.account
            setAccount(successor, credential)
            if let former { accountDidChange(from: former) }
        case .disconnect:
            router.host.log(.credentialsWithdrawn(user: connection.userName, connection.address))
            pipeline.disconnect()
        }
    }

    /// Applies a change of permissions to commands that have been accepted but have not taken effect, by keeping the
    /// affected requests from being resent, and reauthorizing programs. A deferred command needs nothing, since it
    /// passes through the dispatcher again.
    private func accountDidChange(from former: Account) {
        let current = connection.account
        guard !pipeline.replies.ring.isEmpty,
            former.rules != current?.rules || former.role != current?.role
        else { return }
        // Their owners check the permissions before they send them again.
        router.core.recallPlanned(of: pipeline.client) { _ in true }
        router.core.recallForbidden(of: pipeline.client) { table, key, isWrite in
            let name = table.database == nil ? Bytes(table.name.utf8) : Bytes(key)
            let wanted: TablePermissions = isWrite ? .write : .read
            // The router also reads keys for its own purposes, which never needed a permission.
            let database = table.database ?? .zero
            return former.permissions(in: database).cover(wanted, on: name)
                && current?.permissions(in: database).cover(wanted, on: name) != true
        }
        executors.existing.programs?.reauthorize()
    }

    // MARK: Limits

    private func setLoginPending(_ isPending: Bool) {
        if !(isPending && pipeline.isClosed) { connection.setLoginPending(isPending) }
    }

    /// Decides whether a client that has sent no command is subject to the login timeout, and calls `identify` if its
    /// TLS handshake is complete. Connection pools open connections ahead of use, and those may stay idle if they have
    /// a certificate or need no password.
    func classifySilentClient() {
        guard !connection.authentication.isIdentified, pipeline.mode == .open else { return }
        if connection.transport.isSecure, connection.transport.isOpen,
            !router.access.isUninitialized
        {
            return identify()
        }
        setLoginPending(connection.anonymousAccount == nil || connection.lacksRequiredTLS)
    }

    /// Ends the session if its login is overdue or its certificate has expired. Called once per `interval`.
    func enforceDeadlines(interval: Nanoseconds, wallClock: UInt64, hasBufferedInput: Bool) {
        classifySilentClient()
        // The handshake has its own timeout, and a password check is the router's delay.
        if pipeline.mode != .working, !connection.transport.lacksHandshake,
            !connection.authentication.wait(interval, timeout: router.settings.loginTimeout)
        {
            connection.recordRefusal(
                .login, "the client did not authenticate within clients.login-timeout")
            return pipeline.disconnect()
        }
        // A busy client has had one interval to reach the end of a pipeline.
        if connection.authentication.hasExpired { return pipeline.drain() }
        guard connection.authentication.checkExpiry(at: wallClock) else { return }
        if !hasBufferedInput { pipeline.closeIfIdle() }
        // A client that reads no replies could otherwise keep buffered commands for later.
        router.host.schedule(after: interval * 2 + router.settings.tuning.requestDeadline) {
            [weak self] in self?.pipeline.disconnect()
        }
    }

    /// Records that the client sent too much input before authenticating, and returns the error with which the caller
    /// must discard that input.
    func refuseInputBeforeLogin() -> DatabaseError {
        let cause =
            "the client sent more than \(LoginAllowance.bytesMax >> 10) KiB or"
            + " \(LoginAllowance.commandsMax) commands before authentication"
        connection.recordRefusal(connection.authentication.isBarred ? .plainText : .login, cause)
        return router.access.isUninitialized
            ? AccessPolicy.uninitialized
            : DatabaseError(
                .unauthenticated,
                connection.authentication.isBarred
                    ? Connection.needsTLS : "Authentication required: \(cause)")
    }

    // MARK: Passwords

    /// Logs the connection in as `user`, checking the password without blocking other clients. On failure it replies
    /// with an error. On success, `onSuccess` gets the command's reply slot and must complete it. Precondition: the
    /// command is a barrier, so it runs alone on its connection.
    func logIn(
        _ user: Bytes, _ password: Bytes, _ onSuccess: @escaping (UInt32) -> Void
    ) {
        guard !router.access.isUninitialized else {
            return pipeline.reply(AccessPolicy.uninitialized)
        }
        guard password.count <= PasswordCheck.bytesMax else {
            return pipeline.reply(
                DatabaseError(
                    .tooLarge,
                    "password too long: at most \(PasswordCheck.bytesMax) bytes are allowed"
                ))
        }
        // One byte more than the limit is enough to show that no user has the name.
        let name = String(decoding: user.prefix(Limits.daemonNameBytesMax + 1), as: UTF8.self)
        let slot = pipeline.openSlot(.other)
        let secret: PasswordCheck.Secret
        switch router.access.claim(name) {
        case .accepted where !connection.mayBeAnonymous:
            router.statistics.count(.login)
            return pipeline.finish(slot) { $0.error("NOAUTH", Connection.needsOpenCluster) }
        case .accepted(let anonymousAccount):
            setAccount(anonymousAccount, .none)
            return onSuccess(slot)
        case .password(let wanted, _): secret = wanted
        case .unknownUser: secret = .none
        }
        let destination = pipeline.destination(slot, 0)
        let end: (Bytes?) -> Void = { [weak self] in
            self?.endLogin(as: name, secret, match: $0, slot: slot, onSuccess)
        }
        let verdict = router.host.checkPassword(
            password, secret, user: name, host: connection.address.host,
            PasswordCheck.Waiter(
                isWaiting: { [weak self] in self?.pipeline.isWaiting(for: destination) ?? false },
                completion: end))
        switch verdict {
        case .accepted(let match): end(match)
        case .pending: pipeline.beginBarrier()
        case .overloaded:
            let error = DatabaseError(
                .overloaded, "too many passwords are waiting to be verified; retry later")
            connection.recordRefusal(.password, error.message, user: name)
            pipeline.beginBarrier()
            router.host.schedule(after: PasswordCheck.overloadDelay) { [weak self] in
                guard let self, pipeline.isWaiting(for: destination) else { return }
                pipeline.closeAfterReplies()
                pipeline.finish(slot) { $0.error(error) }
            }
        }
    }

    private func endLogin(
        as name: String, _ secret: PasswordCheck.Secret, match: Bytes?,
        slot: UInt32, _ onSuccess: (UInt32) -> Void
    ) {
        // TLS may have become mandatory during the check.
        guard !connection.authentication.isBarred else {
            router.statistics.count(.plainText)
            return pipeline.finish(slot) { $0.error("NOAUTH", Connection.needsTLS) }
        }
        // The user may have been switched off meanwhile, or have another password.
        guard let match, case .password(secret, let account) = router.access.claim(name)
        else {
            connection.recordRefusal(.password, "wrong password, or no such user", user: name)
            return pipeline.finish(slot) {
                $0.error("WRONGPASS", "invalid username-password pair or user is disabled.")
            }
        }
        let login = router.access.login(as: account, matching: match)
        setAccount(account, .password(login))
        router.statistics.passwordLogins += 1
        onSuccess(slot)
    }
}
