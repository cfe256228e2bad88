// Client authentication and authorization.
//
// A user certificate logs the connection in; AUTH and HELLO can switch users later. `CommandTable`
// declares the permissions each command needs on its keys. Those that depend on execution are
// checked during it.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import WireProtocol

extension ClientSession {
    var account: Account? { authentication.account }
    var isFree: Bool { authentication.isFree }
    var userName: String { authentication.userName }
    var origin: RequestOrigin { RequestOrigin(user: userName, address: address.description) }

    // MARK: Identity

    /// A trusted proxy may terminate TLS for its clients.
    private var isEncrypted: Bool { transport.isSecure || transport.isProxy }
    private var lacksRequiredTLS: Bool { router.requiresTLS && !isEncrypted }

    private func setAccount(_ account: Account?, _ credential: Authentication.Credential) {
        closeBooks()
        authentication.setAccount(account, credential)
        setLoginPending(account == nil)
    }

    /// Logs in with the connection's certificate, or anonymously where that is allowed.
    func identify() {
        if transport.isSecure, !authentication.isIdentified { router.statistics.handshakes += 1 }
        authentication.identify(isBarred: lacksRequiredTLS)
        setAccount(authentication.isBarred ? nil : router.access.stranger, .none)
        guard let certificate = transport.certificate else { return }
        do throws(DatabaseError) {
            guard let known = try router.access.account(of: certificate) else { return }
            // RESET logs in again, possibly long after the handshake checked this.
            guard !certificate.hasExpired(at: router.host.wallClock) else {
                throw DatabaseError(.unauthenticated, "the client certificate has expired")
            }
            setAccount(known, .certificate(certificate))
            router.statistics.certificateLogins += 1
        } catch {
            noteRefusal(.certificate, error.message)
            fail(error)
        }
    }

    /// The cluster's users or the router's settings have changed.
    func accessDidChange(judged: inout [Bytes: Account?]) {
        guard authentication.isIdentified else { return classifySilentClient() }
        authentication.identify(isBarred: lacksRequiredTLS)
        switch authentication.renewal(under: router.access, judged: &judged) {
        case .proceed(let successor, let credential):
            let former = account
            setAccount(successor, credential)
            if let former { reauthorization.accountDidChange(from: former) }
        case .disconnect:
            router.host.log(.credentialsWithdrawn(user: userName, address))
            disconnect()
        }
    }

    func reportIfUnauthenticated() {
        guard authentication.reliesOnOpenAccess(isEncrypted: isEncrypted) else { return }
        router.host.recordUnauthenticatedClient(host: address.host, user: userName)
    }

    /// The connection ended before a byte of the client came through. Load balancers only look whether somebody listens:
    /// nothing is wrong with that.
    func noteHandshake(_ reason: DatabaseError) {
        guard transport.lacksHandshake || reason.code != .unavailable else { return }
        noteRefusal(.handshake, reason.message)
    }

    // MARK: Limits

    func setLoginPending(_ isPending: Bool) {
        guard isPending != authentication.isLoginPending, !(isPending && isClosed) else { return }
        authentication.setLoginPending(isPending)
        if isPending {
            router.clients.beginLogin(of: self, now: router.host.now)
        } else {
            router.clients.endLogin(of: self)
        }
    }

    /// Decides whether a client that has sent no command has to authenticate. Connection pools open connections ahead
    /// of use, and those may stay idle if they have a certificate or need no password.
    func classifySilentClient() {
        guard !authentication.isIdentified, mode == .open else { return }
        if transport.isSecure, transport.isOpen, !router.access.isUntold { return identify() }
        setLoginPending(router.access.stranger == nil || lacksRequiredTLS)
    }

    /// Ends the session if its login is overdue or its certificate has expired. Called once per `interval`.
    func enforceDeadlines(interval: Nanoseconds, wallClock: UInt64) {
        classifySilentClient()
        // The handshake has its own timeout, and a password check is the router's delay.
        if mode != .working, !transport.lacksHandshake,
            !authentication.wait(interval, timeout: router.settings.loginTimeout)
        {
            noteRefusal(.login, "the client did not authenticate within clients.login-timeout")
            return disconnect()
        }
        // A busy client has had one interval to reach the end of a pipeline.
        if authentication.hasExpired { return drain() }
        guard authentication.checkExpiry(at: wallClock) else { return }
        closeIfIdle()
        // A client that reads no replies could otherwise keep buffered commands for later.
        router.host.schedule(after: interval * 2 + router.settings.tuning.requestDeadline) {
            [weak self] in self?.disconnect()
        }
    }

    func refuseInputBeforeLogin() {
        let cause =
            "the client sent more than \(LoginAllowance.bytesMax >> 10) KiB or"
            + " \(LoginAllowance.commandsMax) commands before authentication"
        noteRefusal(authentication.isBarred ? .plainText : .login, cause)
        discardInput(
            router.access.isUntold
                ? AccessPolicy.untold
                : DatabaseError(
                    .unauthenticated,
                    authentication.isBarred ? Self.needsTLS : "Authentication required: \(cause)"
                ))
    }

    // MARK: Passwords

    /// Finds out whether the password is right, and has `welcome` answer in the slot that it is given; or answers that
    /// it is wrong. Other clients are served meanwhile, this one waits. To be called for commands that run alone.
    func logIn(
        _ user: Bytes, _ password: Bytes, _ welcome: @escaping (ClientSession, UInt32) -> Void
    ) {
        guard !router.access.isUntold else { return reply(AccessPolicy.untold) }
        guard password.count <= PasswordCheck.bytesMax else {
            return reply(
                DatabaseError(
                    .tooLarge,
                    "password too long: at most \(PasswordCheck.bytesMax) bytes are allowed"
                ))
        }
        // Of one that is too long to be a user's no more is kept than shows that.
        let name = String(decoding: user.prefix(Limits.daemonNameBytesMax + 1), as: UTF8.self)
        let slot = openSlot(.other)
        let secret: PasswordCheck.Secret
        switch router.access.claim(name) {
        case .welcome(let stranger):
            setAccount(stranger, .none)
            return welcome(self, slot)
        case .password(let wanted, _): secret = wanted
        case .nobody: secret = .none
        }
        let destination = Destination(client, slot, 0)
        func end(_ session: ClientSession, match: Bytes?) {
            // TLS may have become mandatory during the check.
            guard !session.authentication.isBarred else {
                session.router.statistics.count(.plainText)
                return session.finish(slot) { $0.error("NOAUTH", Self.needsTLS) }
            }
            // The user may have been switched off meanwhile, or have another password.
            guard let match, case .password(secret, let account) = session.router.access.claim(name)
            else {
                session.noteRefusal(.password, "wrong password, or no such user", user: name)
                return session.finish(slot) {
                    $0.error("WRONGPASS", "invalid username-password pair or user is disabled.")
                }
            }
            let login = session.router.access.login(as: account, matching: match)
            session.setAccount(account, .password(login))
            session.router.statistics.passwordLogins += 1
            session.noteFormerPassword(password, account)
            welcome(session, slot)
        }
        let verdict = router.host.checkPassword(
            password, secret, user: name, host: address.host,
            PasswordCheck.Asker(
                isWaiting: { [weak self] in self?.isWaiting(for: destination) ?? false },
                answer: { [weak self] match in if let self { end(self, match: match) } }))
        switch verdict {
        case .accepted(let match): end(self, match: match)
        case .pending: beginBarrier()
        case .overloaded:
            let error = DatabaseError(
                .overloaded, "too many passwords are waiting to be verified; retry later")
            noteRefusal(.password, error.message, user: name)
            beginBarrier()
            router.host.schedule(after: PasswordCheck.overloadDelay) { [weak self] in
                guard let self, isWaiting(for: destination) else { return }
                closeAfterReplies()
                finish(slot) { $0.error(error) }
            }
        }
    }

    private func noteFormerPassword(_ password: Bytes, _ account: Account) {
        guard !account.isUser, password == router.settings.formerPassword else { return }
        router.host.log(.formerPasswordUsed(address))
    }

    // MARK: What it may do

    /// Rejects an unauthenticated client.
    func refuseStranger() {
        guard !router.access.isUntold else { return reply(AccessPolicy.untold) }
        router.statistics.count(authentication.isBarred ? .plainText : .login)
        reply { writer in
            if authentication.isBarred {
                writer.error("NOAUTH", Self.needsTLS)
            } else {
                writer.error("NOAUTH", "Authentication required.")
            }
        }
    }

    /// For plain text, where only TLS is taken.
    static let needsTLS =
        "this router accepts clients over TLS only: redis-cli --tls, rediss://, ssl=True"

    func mayRead(_ name: Bytes) -> Bool { isFree || may(.read, name) }

    private func may(_ rights: TablePermissions, _ name: Bytes) -> Bool {
        account?.rights.cover(rights, on: name) ?? false
    }

    /// Whether its user has at least that role.
    func has(_ role: OperatorRole) -> Bool { account?.role.map { $0 >= role } ?? false }

    /// Checks the client's permissions for a command. Returns false after replying with an error.
    func checkPermissions(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard let denial = denial(of: command, id) else { return true }
        refuse(denial)
        return false
    }

    /// Checks permissions that depend on execution: `perhaps` in the command's `CommandAccess`.
    func checkPermissions(_ wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Bool {
        guard let denial = denial(of: wanted, on: name) else { return true }
        refuse(denial)
        return false
    }

    /// Does not cover the variants of a data command, which the dispatcher checks.
    func denial(of command: ParsedCommand, _ id: CommandID) -> Denial? {
        switch id.definition.spec.access {
        case .nothing, .allNames, .clients: return nil
        case .everywhere(let wanted):
            return hasEverywhere(wanted) ? nil : .command(id.definition.spec.name)
        case .role(let role): return has(role) ? nil : .command(id.definition.spec.name)
        case .names, .pair:
            if isFree { return nil }
            for (number, position) in id.definition.spec.keyPositions(of: command).enumerated() {
                let wanted =
                    id.traits.handler == .program
                    ? id.definition.spec.rights(onName: number, of: command)
                    : id.definition.spec.rights(onName: number)
                if let denial = denial(of: wanted, on: command[position]) { return denial }
            }
            return nil
        }
    }

    func denial(of wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Denial? {
        isFree || account?.rights.cover(wanted, on: name) ?? false ? nil : .key(Bytes(name), wanted)
    }

    func hasEverywhere(_ wanted: TablePermissions) -> Bool {
        isFree || account?.rights.everywhere.isSuperset(of: wanted) == true
    }

    func refuseCommand(_ name: String) { refuse(.command(name)) }

    /// `slot`: that of the command, if it has one already.
    func refuse(_ denial: Denial, in slot: UInt32? = nil) {
        noteRefusal(.rights, denial.reason)
        func write(_ writer: inout RESPWriter) { denial.write(user: userName, into: &writer) }
        if let slot { finish(slot, write) } else { reply(write) }
    }

    /// Keys are not told: they may say something of people.
    func noteRefusal(
        _ reason: AccessRefusal, _ why: String, user: String? = nil, file: StaticString = #fileID,
        line: UInt = #line
    ) {
        router.statistics.count(reason)
        router.host.log(.refused(why: why, user: user ?? userName, address, site: (file, line)))
    }
}
