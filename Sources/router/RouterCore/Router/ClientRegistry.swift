// The router's sessions, and the limits that they share.

import KVBase
import SecurityCore

public final class ClientRegistry {
    /// How often the host must call `enforceDeadlines`.
    public static let deadlineInterval = Nanoseconds.seconds(1)

    /// The sessions, indexed by client number.
    @exclusivity(unchecked) private var sessions: [ClientSession?] = []
    public private(set) var count = 0
    /// Sessions that have replies to send in this turn, and those that can run commands again.
    @exclusivity(unchecked) private var unflushed: [ClientSession] = []
    @exclusivity(unchecked) private var resumable: [ClientSession] = []
    private var pendingLogins = PendingLogins<ClientSession>()
    private(set) var inputBudget = InputBudget()
    private var connections = ConnectionShares()

    /// The session with this client number; nil if the client has left, or the number is used by the router itself.
    subscript(client: UInt32) -> ClientSession? {
        Int(client) < sessions.count ? sessions[Int(client)] : nil
    }

    var all: [ClientSession] { sessions.compactMap { $0 } }

    /// Adds a session. If the cluster `hasUsers` and the router is at its connection limit, the connection is only a
    /// candidate, which `endCandidacy` later accepts or refuses.
    func insert(_ session: ClientSession, hasUsers: Bool) {
        if hasUsers, connections.isFull {
            session.connection.standing = .candidate
        } else {
            connections.add(session.connection.user)
        }
        while sessions.count <= Int(session.pipeline.client) { sessions.append(nil) }
        precondition(self[session.pipeline.client] == nil)
        sessions[Int(session.pipeline.client)] = session
        count += 1
    }

    func remove(_ session: ClientSession) {
        precondition(self[session.pipeline.client] === session)
        sessions[Int(session.pipeline.client)] = nil
        count -= 1
        uncount(session.connection)
        invariant(count > 0 || pendingLogins.count == 0 && inputBudget.total == InputBudget.Share())
    }

    /// Releases all sessions, since they hold references to the router. The router must receive no event afterwards.
    public func removeAll() {
        (sessions, unflushed, resumable) = ([], [], [])
        pendingLogins = PendingLogins()
    }

    // MARK: The end of the turn

    var hasUnflushed: Bool { !unflushed.isEmpty }
    var hasResumable: Bool { !resumable.isEmpty }

    func scheduleFlush(_ client: UInt32) {
        if let session = self[client] { unflushed.append(session) }
    }
    func scheduleResume(_ client: UInt32) {
        if let session = self[client] { resumable.append(session) }
    }

    func resume() {
        guard hasResumable else { return }
        var current: [ClientSession] = []
        swap(&current, &resumable)
        for session in current { session.resume() }
    }

    func flush() {
        for session in unflushed { session.flush() }
        unflushed.removeAll(keepingCapacity: true)
    }

    // MARK: The limit on connections

    /// Returns whether a new client from `host` may connect, given a `limit` on connections. At the limit, this may
    /// close a connection that has not logged in, to make room. Failing that, if the cluster `hasUsers`, a few clients
    /// may connect beyond the limit as candidates (see `ConnectionShares`).
    func admit(from host: @autoclosure () -> String, limit: Int, hasUsers: Bool, now: Instant)
        -> Bool
    {
        connections.limit = limit
        return count < limit || evictPendingLogin(for: host(), now: now)
            || hasUsers && count < limit + ConnectionShares.candidatesMax
    }

    func setUser(_ user: UserKey, of connection: Connection) {
        if connection.standing == .counted {
            connections.remove(connection.user)
            connections.add(user)
        }
        connection.user = user
    }

    /// Decides whether a connection that was admitted beyond the limit may stay. Returns true and counts it if there is
    /// room, or if a connection of the user with the most can be closed in its favor. Returns false if it must be
    /// refused.
    func endCandidacy(of connection: Connection) -> Bool {
        let user = connection.authentication.hasCredential ? connection.user : nil
        switch connections.verdict(onCandidateOf: user) {
        case .accept: break
        case .replace(let largest): closeIdlest(of: largest)
        case .refuse:
            connection.standing = .removed
            return false
        }
        connection.standing = .counted
        connections.add(connection.user)
        return true
    }

    /// Closes the connection of `user` that has sent nothing for the longest time, preferring connections with no
    /// unanswered command and no subscription.
    private func closeIdlest(of user: UserKey) {
        func rank(_ session: ClientSession) -> (Int, Instant) {
            let isIdle = session.pipeline.isAnswered && !session.isSubscribed
            return (isIdle ? 0 : 1, session.pipeline.deadline.readAt)
        }
        let own = all.filter { $0.connection.user == user && $0.connection.standing == .counted }
        guard let session = own.min(by: { rank($0) < rank($1) }) else { return }
        let connection = session.connection
        uncount(connection)
        session.router.host.log(
            .connectionShareExceeded(user: connection.userName, connection.address))
        session.pipeline.disconnect()
    }

    private func uncount(_ connection: Connection) {
        if connection.standing == .counted { connections.remove(connection.user) }
        connection.standing = .removed
    }

    // MARK: Logins

    func beginLogin(of client: UInt32, now: Instant) {
        guard let session = self[client] else { return }
        pendingLogins.insert(
            session, host: session.connection.address.host,
            protectedUntil: now + LoginAllowance.gracePeriod)
    }

    func endLogin(of client: UInt32) {
        if let session = self[client] { pendingLogins.remove(session) }
    }

    func addressDidChange(of session: ClientSession) {
        pendingLogins.move(session, to: session.connection.address.host)
    }

    /// Closes an unauthenticated connection so that a client from `host` can connect. Returns false if none may be closed.
    private func evictPendingLogin(for host: String, now: Instant) -> Bool {
        while let session = pendingLogins.evict(for: host, now: now) {
            session.authenticator.classifySilentClient()
            guard session.connection.authentication.isLoginPending else { continue }
            session.connection.recordRefusal(
                .login,
                "it had not authenticated, and its connection slot was needed for a new client")
            uncount(session.connection)
            session.pipeline.disconnect()
            return true
        }
        return false
    }

    /// Closes the sessions with an overdue login or an expired certificate. `wallClock`: in nanoseconds since 1970.
    public func enforceDeadlines(wallClock: UInt64) {
        for session in sessions {
            session?.enforceDeadlines(interval: Self.deadlineInterval, wallClock: wallClock)
        }
    }

    /// Reports the clients that requiring authentication would lock out.
    public func reportUnauthenticated() {
        for session in sessions { session?.connection.reportIfUnauthenticated() }
    }

    // MARK: Load

    func replaceInputShare(_ old: InputBudget.Share, with new: InputBudget.Share) {
        inputBudget.replace(old, with: new)
    }

    /// Sums `amount` over the sessions of each user.
    private func shares(_ amount: (ClientSession) -> Int) -> FairShares<UserKey> {
        var shares = FairShares<UserKey>()
        for case let session? in sessions {
            shares.add(amount(session), to: session.connection.user)
        }
        return shares
    }

    /// Closes clients until their unfinished input totals at most `bytesMax` bytes. Each time, it picks the user with
    /// the most unfinished input, and closes that user's client with the most.
    func enforceInputBudget(bytesMax: Int) {
        while inputBudget.total.unfinished > bytesMax,
            let user = shares(\.inputShare.unfinished).largest,
            let largest = all.filter({ $0.connection.user == user })
                .max(by: { $0.inputShare.unfinished < $1.inputShare.unfinished })
        {
            let error = DatabaseError(
                .overloaded, "the buffered input of all clients exceeds clients.input-max")
            largest.router.host.log(
                .inputBudgetExceeded(
                    error, user: largest.connection.userName, largest.connection.address,
                    bytes: largest.inputShare.unfinished))
            largest.discardInput(error)
        }
    }

    var unreadBytes: Int {
        sessions.reduce(0) { $0 + ($1?.connection.transport.pendingWriteBytes ?? 0) }
    }

    /// Counts the reads and writes that have been in flight for longer than `time`.
    public func requestsWaiting(over time: Nanoseconds) -> UInt64 {
        sessions.reduce(0) { $0 + ($1?.requestsWaiting(over: time) ?? 0) }
    }
}
