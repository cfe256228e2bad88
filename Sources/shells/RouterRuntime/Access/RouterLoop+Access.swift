// The clients' side of the cluster's security: who may connect how, and what becomes of sessions when that changes.

import Cryptography
import EventLoop
import KVBase
import SecurityCore
import Synchronization
import SystemdSupport
import Trust

extension RouterLoop {
    /// Clients that `require` would cut off are looked for so often.
    static let surveyInterval = Nanoseconds.seconds(10)
    /// How often overdue logins and expired certificates are looked for.
    static let deadlineInterval = Nanoseconds.seconds(1)

    /// Takes over what a controller said of users and modes, and which authorities have gone.
    func followKeyring() {
        let former = keyring.credentials.issuers.former
        guard
            keyring.state != access.state
                || former.map(\.der) != access.formerAuthorities.map(\.der)
        else { return }
        renewAccess()
    }

    /// Requests under way keep their rights.
    func renewAccess() {
        access = AccessPolicy(
            keyring.state, ownPasswords: options.ownPasswords,
            formerAuthorities: keyring.credentials.issuers.former)
        var judged: [Bytes: Account?] = [:]
        for session in sessions { session?.accessDidChange(judged: &judged) }
    }

    /// Whether that client may speak as it does. A proxy that ends TLS for its clients speaks plain text.
    func takes(_ connection: TCPConnection) -> Bool {
        connection.isSecure || !(options.takesOnlyTLS || access.state.mode == .require)
            || isProxy(connection)
    }

    func isProxy(_ connection: TCPConnection) -> Bool {
        !options.proxies.isEmpty
            && options.proxies.contains { $0.contains(connection.remoteAddress.host) }
    }

    /// Looks at all clients.
    func surveySessions() {
        for case let session? in sessions { survey(session) }
    }

    /// Frees a client slot by closing an unauthenticated connection. False if none has to give way.
    func evictPendingLogin(for newcomer: TCPConnection) -> Bool {
        while let session = pendingLogins.evict(for: newcomer.remoteAddress.host, now: loop.now) {
            session.classifySilentClient()
            guard session.allowance != nil else { continue }
            session.noteRefusal(
                .login,
                "it had not authenticated, and its connection slot was needed for a new client")
            session.disconnect()
            return true
        }
        return false
    }

    /// Closes the clients with the most unfinished input until the rest fits.
    func enforceInputBudget() {
        while inputBudget.total.unfinished > options.inputBytesMax,
            let largest = sessions.lazy.compactMap({ $0 }).max(by: {
                $0.inputShare.unfinished < $1.inputShare.unfinished
            })
        {
            let cause = "the buffered input of all clients exceeds clients.input-max"
            log.warning(
                "client closed: \(cause)",
                [
                    LogField("user", largest.userName), LogField("address", largest.address),
                    LogField("bytes", largest.inputShare.unfinished),
                ])
            largest.discardInput(DatabaseError(.overloaded, cause))
        }
    }

    /// Takes note of a client that would be cut off if nobody were heard who proves nothing.
    func survey(_ session: ClientSession) {
        guard session.hasAsked else { return }
        if case .nothing = session.proof {
        } else if session.connection.isSecure || isProxy(session.connection) {
            return
        }
        status.unprovenClients.withLock {
            $0.note(
                session.address.host, session.userName,
                at: EventLoop.wallClockNanoseconds() / 1_000_000)
        }
    }
}
