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
    /// Whether the unread replies of all clients exceeded their limit at the last `measureUnreadReplies`.
    private(set) var isFullOfReplies = false

    /// The session with this client number; nil if the client has left, or the number is used by the router itself.
    subscript(client: UInt32) -> ClientSession? {
        Int(client) < sessions.count ? sessions[Int(client)] : nil
    }

    var all: [ClientSession] { sessions.compactMap { $0 } }

    func insert(_ session: ClientSession) {
        while sessions.count <= Int(session.pipeline.client) { sessions.append(nil) }
        precondition(self[session.pipeline.client] == nil)
        sessions[Int(session.pipeline.client)] = session
        count += 1
    }

    func remove(_ session: ClientSession) {
        precondition(self[session.pipeline.client] === session)
        sessions[Int(session.pipeline.client)] = nil
        count -= 1
        invariant(count > 0 || pendingLogins.count == 0 && inputBudget.total == InputBudget.Share())
    }

    /// Releases the sessions, which refer to the router. No event may follow.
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
    func evictPendingLogin(for host: String, now: Instant) -> Bool {
        while let session = pendingLogins.evict(for: host, now: now) {
            session.authenticator.classifySilentClient()
            guard session.connection.authentication.isLoginPending else { continue }
            session.connection.recordRefusal(
                .login,
                "it had not authenticated, and its connection slot was needed for a new client")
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

    /// Closes the clients with the most unfinished input until the rest fits.
    func enforceInputBudget(bytesMax: Int) {
        while inputBudget.total.unfinished > bytesMax,
            let largest = all.max(by: { $0.inputShare.unfinished < $1.inputShare.unfinished })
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

    func measureUnreadReplies() { isFullOfReplies = unreadBytes > FlowControl.totalUnreadBytesMax }

    /// Counts the reads and writes that have been in flight for longer than `time`.
    public func requestsWaiting(over time: Nanoseconds) -> UInt64 {
        sessions.reduce(0) { $0 + ($1?.requestsWaiting(over: time) ?? 0) }
    }
}
