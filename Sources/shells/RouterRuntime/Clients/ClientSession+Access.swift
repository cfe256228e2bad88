// Client authentication and authorization.
//
// A user certificate logs the connection in; AUTH and HELLO can switch users later. `CommandTable`
// declares the permissions each command needs on its keys. Those that depend on execution are
// checked during it.

import Cryptography
import EventLoop
import KVBase
import RESP
import RouterCore
import SecurityCore
import SystemdSupport
import WireProtocol

/// How a client authenticated.
enum ClientAuthentication {
    case nothing
    case password(AccessPolicy.PasswordLogin)
    case certificate(Certificate)
}

extension Certificate {
    fileprivate var hasExpired: Bool {
        validity.upperBound < Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000)
    }
}

extension ClientSession {
    /// The name for display and CLIENT LIST. As in Redis, anonymous clients are the default user.
    var userName: String { account?.name ?? User.defaultName }

    var origin: RequestOrigin { RequestOrigin(user: userName, address: address.description) }

    // MARK: Who it is

    /// Says who is there as far as the connection tells it.
    func identify() {
        if connection.isSecure, !isIdentified { router.statistics.handshakes += 1 }
        isIdentified = true
        isBarred = !router.takes(connection)
        proof = .nothing
        account = isBarred ? nil : router.access.stranger
        guard let certificate = connection.peerCertificate else { return }
        do throws(DatabaseError) {
            guard let known = try router.access.account(of: certificate) else { return }
            // RESET logs in again, possibly long after the handshake checked this.
            guard !certificate.hasExpired else {
                throw DatabaseError(.unauthenticated, "the client certificate has expired")
            }
            (account, proof) = (known, .certificate(certificate))
            router.statistics.certificateLogins += 1
        } catch {
            noteRefusal(.certificate, error.message)
            fail(error)
        }
    }

    /// The cluster's users, or what this router goes by, are others now.
    /// `judged`: by certificate. Thousands of clients may share one, and its signature may have to be checked.
    func accessDidChange(judged: inout [Bytes: Account?]) {
        guard isIdentified else { return classifySilentClient() }
        let access = router.access
        isBarred = !router.takes(connection)
        switch proof {
        case _ where isBarred: (account, proof) = (nil, .nothing)
        case .nothing: account = account == nil ? access.stranger : access.formerStranger
        case .password(let login): go(on: access.successor(of: login))
        case .certificate(let certificate):
            let successor = judged[certificate.der, default: try? access.account(of: certificate)]
            judged.updateValue(successor, forKey: certificate.der)
            go(on: successor)
        }
    }

    private func go(on successor: Account?) {
        guard let successor else {
            router.log.notice(
                "client closed: its user was dropped, disabled or revoked, or its password was changed",
                [LogField("user", userName), LogField("address", address)])
            return disconnect()
        }
        account = successor
    }

    /// The connection ended before a byte of the client came through. Load balancers only look whether somebody listens:
    /// nothing is wrong with that.
    func noteHandshake(_ reason: DatabaseError) {
        guard connection.lacksHandshake || reason.code != .unavailable else { return }
        noteRefusal(.handshake, reason.message)
    }

    // MARK: Limits

    func setLoginPending(_ isPending: Bool) {
        guard isPending == (allowance == nil) else { return }
        if !isPending {
            allowance = nil
            router.pendingLogins.remove(self)
        } else if !isClosed {
            allowance = LoginAllowance()
            router.pendingLogins.insert(
                self, host: address.host,
                protectedUntil: router.loop.now + LoginAllowance.gracePeriod)
        }
    }

    /// Decides whether a client that has sent no command has to authenticate. Connection pools open connections ahead
    /// of use, and those may stay idle if they have a certificate or need no password.
    func classifySilentClient() {
        guard !isIdentified, mode == .open else { return }
        if connection.isSecure, connection.isOpen, !router.access.isUntold { return identify() }
        setLoginPending(router.access.stranger == nil || !router.takes(connection))
    }

    /// Ends the session if its login is overdue or its certificate has expired. Called once per `interval`.
    func enforceDeadlines(interval: Nanoseconds) {
        classifySilentClient()
        // The handshake has its own timeout, and a password check is the router's delay.
        if mode != .working, !connection.lacksHandshake,
            allowance?.wait(interval, timeout: router.options.loginTimeout) == false
        {
            noteRefusal(.login, "the client did not authenticate within clients.login-timeout")
            return disconnect()
        }
        // A busy client has had one interval to reach the end of a pipeline.
        if hasExpired { return part(isLast: true) }
        guard case .certificate(let certificate) = proof, certificate.hasExpired else { return }
        hasExpired = true
        part(isLast: false)
        // A client that reads no replies could otherwise keep buffered commands for later.
        router.loop.schedule(after: interval * 2 + router.options.tuning.requestDeadline) {
            [weak self] in self?.disconnect()
        }
    }

    func refuseInputBeforeLogin() {
        let cause =
            "the client sent more than \(LoginAllowance.bytesMax >> 10) KiB or"
            + " \(LoginAllowance.commandsMax) commands before authentication"
        noteRefusal(isBarred ? .plainText : .login, cause)
        discardInput(
            router.access.isUntold
                ? AccessPolicy.untold
                : DatabaseError(
                    .unauthenticated, isBarred ? Self.needsTLS : "Authentication required: \(cause)"
                ))
    }

    // MARK: Passwords

    /// Finds out whether the password is right, and has `welcome` answer in the slot that it is given; or answers that
    /// it is wrong. Other clients are served meanwhile, this one waits. To be called for commands that run alone.
    func logIn(
        _ user: Bytes, _ password: Bytes, _ welcome: @escaping (ClientSession, UInt32) -> Void
    ) {
        guard !router.access.isUntold else { return reply(AccessPolicy.untold) }
        guard password.count <= PasswordChecks.passwordBytesMax else {
            return reply(
                DatabaseError(
                    .tooLarge,
                    "password too long: at most \(PasswordChecks.passwordBytesMax) bytes are allowed"
                ))
        }
        // Of one that is too long to be a user's no more is kept than shows that.
        let name = String(decoding: user.prefix(Limits.daemonNameBytesMax + 1), as: UTF8.self)
        let slot = openSlot(.other)
        let secret: PasswordChecks.Secret
        switch router.access.claim(name) {
        case .welcome(let stranger):
            (account, proof) = (stranger, .nothing)
            return welcome(self, slot)
        case .password(let wanted, _): secret = wanted
        case .nobody: secret = .none
        }
        let destination = Destination(client, slot, 0)
        func end(_ session: ClientSession, match: Bytes?) {
            // The user may have been switched off meanwhile, or have another password.
            guard let match, case .password(secret, let account) = session.router.access.claim(name)
            else {
                session.noteRefusal(.password, "wrong password, or no such user", user: name)
                return session.finish(slot) {
                    $0.error("WRONGPASS", "invalid username-password pair or user is disabled.")
                }
            }
            let login = session.router.access.login(as: account, matching: match)
            (session.account, session.proof) = (account, .password(login))
            session.router.statistics.passwordLogins += 1
            session.noteFormerPassword(password, account)
            welcome(session, slot)
        }
        let verdict = router.passwords.check(
            password, secret, from: PasswordChecks.Source(user: name, host: address.host),
            PasswordChecks.Asker(
                isWaiting: { [weak self] in self?.isWaiting(for: destination) ?? false },
                answer: { [weak self] match in if let self { end(self, match: match) } }))
        switch verdict {
        case .accepted(let match): end(self, match: match)
        case .pending: mode = .working
        case .overloaded:
            let error = DatabaseError(
                .overloaded, "too many passwords are waiting to be verified; retry later")
            noteRefusal(.password, error.message, user: name)
            mode = .working
            router.loop.schedule(after: PasswordChecks.overloadDelay) { [weak self] in
                guard let self, isWaiting(for: destination) else { return }
                mode = .closing
                finish(slot) { $0.error(error) }
            }
        }
    }

    private func noteFormerPassword(_ password: Bytes, _ account: Account) {
        guard !account.isUser, password == router.options.formerPassword else { return }
        router.log.warning(
            "a client sent auth.password including the quotes or comment around it in the settings file",
            [LogField("address", address)])
    }

    // MARK: What it may do

    /// Rejects an unauthenticated client.
    func refuseStranger() {
        guard !router.access.isUntold else { return reply(AccessPolicy.untold) }
        router.statistics.count(isBarred ? .plainText : .login)
        reply { writer in
            if isBarred {
                writer.error("NOAUTH", Self.needsTLS)
            } else {
                writer.error("NOAUTH", "Authentication required.")
            }
        }
    }

    /// For plain text, where only TLS is taken.
    static let needsTLS =
        "this router accepts clients over TLS only: redis-cli --tls, rediss://, ssl=True"

    /// Whether nothing that the data path does with that name can be refused.
    func mayReadAndWrite(_ command: ParsedCommand) -> Bool {
        guard let account, command.count > 1 else { return false }
        return account.rights.cover(CommandTable.dataPathRights, on: command[1])
    }

    func mayRead(_ name: Bytes) -> Bool { isFree || may(.read, name) }

    private func may(_ rights: TablePermissions, _ name: Bytes) -> Bool {
        account?.rights.cover(rights, on: name) ?? false
    }

    /// Whether its user has at least that role.
    func has(_ role: OperatorRole) -> Bool { account?.role.map { $0 >= role } ?? false }

    /// Checks the client's permissions for a command. Returns false after replying with an error.
    func checkPermissions(_ command: ParsedCommand, _ spec: CommandSpec) -> Bool {
        switch spec.access {
        case .nothing, .allNames, .clients: return true
        case .role(let role):
            if !has(role) { refuseCommand(spec.name) }
            return has(role)
        case .names, .pair:
            return isFree
                || spec.keyPositions(in: command.count)!.enumerated().allSatisfy { number, place in
                    checkPermissions(spec.rights(onName: number), on: command[place])
                }
        }
    }

    func refuseCommand(_ name: String) {
        noteRefusal(.rights, "no permission to run '\(name)'")
        reply {
            $0.error("NOPERM", "User \(userName) has no permissions to run the '\(name)' command")
        }
    }

    /// Checks permissions that depend on execution: `perhaps` in the command's `CommandAccess`.
    func checkPermissions(_ wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Bool {
        if isFree || account?.rights.cover(wanted, on: name) ?? false { return true }
        noteRefusal(.rights, "missing permission \(wanted.text)")
        let key = String(decoding: name.prefix(64), as: UTF8.self)
        reply {
            $0.error(
                "NOPERM", "No permissions to access a key: '\(key)' requires \(wanted.text)")
        }
        return false
    }

    /// Keys are not told: they may say something of people.
    func noteRefusal(
        _ reason: AccessRefusal, _ why: String, user: String? = nil, line: UInt = #line
    ) {
        router.statistics.count(reason)
        router.log.warning(
            "client refused: \(why)",
            [LogField("user", (user ?? userName).prefix(64)), LogField("address", address)],
            line: line)
    }
}
