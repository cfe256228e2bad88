import KVBase
import SecurityCore

/// Decides when a password is verified. Known results are reused. Each new guess by the same user and address waits
/// longer, but never so long that a client with the right password is locked out.
public struct LoginGate {
    public struct Source: Hashable, Sendable {
        public let user: String
        /// The client's network, as `LoginThrottle` groups addresses, with port 0.
        let address: SocketAddress

        public init(user: String, host: String) {
            self.user = user
            address = SocketAddress(host: LoginThrottle.network(of: host), port: 0)
        }
    }

    /// A login attempt: one password, for one user name, from one network.
    public struct Attempt: Hashable, Sendable {
        let code: Bytes
        public let source: Source

        /// `code` is a keyed hash of the user name, the password and the user's stored secret, so that no cached result
        /// outlives a change of the user.
        public init(code: Bytes, source: Source) {
            self.code = code
            self.source = source
        }
    }

    public enum Decision: Equatable {
        case accept(match: Bytes)
        case refuse(after: Nanoseconds)
        case overloaded
        /// An identical attempt is already waiting. The client's waiter was added to it, and gets the same result.
        case joined
        /// The caller must compare the password at once and `record` the result. The waiter was not stored.
        case compareNow
        /// The caller must verify the password after this delay, `record` the result, and call `removeWaiters`.
        case verify(after: Nanoseconds)
    }

    private static let delayMax = Nanoseconds.seconds(10)
    /// The delay before refusing a password that is already known to be wrong. Such an attempt is not a new guess, and
    /// delays no other client.
    private static let repeatedDelay = Nanoseconds.seconds(1)
    private static let cachedMax = 10_000
    /// Limits on distinct waiting attempts, which outlive their connections: in total, and from one address.
    static let waitingMax = 4_096
    static let waitingPerAddressMax = 512
    /// How far `waitingMax` is raised for an address with no waiting attempt, so that a few addresses cannot block all
    /// logins.
    private static let waitingReserve = 4_096

    /// Caches correct passwords: maps an attempt's keyed hash to the stored verifier or text that it matched.
    private var right: [Bytes: Bytes] = [:]
    private var wrong: Set<Bytes> = []
    /// The passwords that have succeeded before, by user and network. Only these skip the login delay.
    private var trusted: [Source: KnownPasswords] = [:]
    private var trustedCount = 0
    private var throttle = LoginThrottle()
    private var waiters: [Attempt: [PasswordCheck.Waiter]] = [:]
    private var waitingByAddress: [SocketAddress: Int] = [:]

    public init() {}

    /// Decides how an attempt is checked. `isPlainText` means that the secret can be compared without hashing.
    public mutating func admit(
        _ attempt: Attempt, isPlainText: Bool, waiter: PasswordCheck.Waiter, now: Instant
    ) -> Decision {
        let (code, source) = (attempt.code, attempt.source)
        if let match = right[code], trusted[source]?.skipsDelay(code, now: now) == true {
            return .accept(match: match)
        }
        if wrong.contains(code) { return .refuse(after: Self.repeatedDelay) }
        let waiting = waitingByAddress[source.address] ?? 0
        let totalMax = Self.waitingMax + (waiting == 0 ? Self.waitingReserve : 0)
        let isFull = waiting >= Self.waitingPerAddressMax || waiters.count >= totalMax
        guard waiters[attempt] == nil else {
            // Otherwise the one guess that is not refused would be the application's password.
            if isFull, trusted[source]?.isSuspended(now: now) == true { return .overloaded }
            waiters[attempt]?.append(waiter)
            return .joined
        }
        trusted[source]?.countAttempt(code, now: now)
        guard !isFull else { return .overloaded }
        let delay = min(
            throttle.wait(for: source.user, from: source.address, now: now), Self.delayMax)
        if delay == .zero, isPlainText { return .compareNow }
        // The cache must not overtake earlier attempts: among parallel guesses, the fast one would be the right one.
        if delay == .zero, waiting == 0, let match = right[code] {
            record(attempt, match: match, now: now)
            return .accept(match: match)
        }
        waiters[attempt] = [waiter]
        waitingByAddress[source.address] = waiting + 1
        return .verify(after: delay)
    }

    /// Whether a client still waits for the result.
    public func isAwaited(_ attempt: Attempt) -> Bool {
        waiters[attempt]?.contains { $0.isWaiting() } ?? false
    }

    public func knownMatch(of attempt: Attempt) -> Bytes? { right[attempt.code] }

    public func isKnownWrong(_ attempt: Attempt) -> Bool { wrong.contains(attempt.code) }

    /// Records the result of an attempt. `match` is nil for a wrong password.
    public mutating func record(_ attempt: Attempt, match: Bytes?, now: Instant) {
        let source = attempt.source
        if let match {
            if trustedCount >= Self.cachedMax { (right, trusted, trustedCount) = ([:], [:], 0) }
            right[attempt.code] = match
            if trusted[source, default: KnownPasswords()].insert(attempt.code) { trustedCount += 1 }
            throttle.passed(source.user, from: source.address)
        } else {
            if wrong.count >= Self.cachedMax { wrong = [] }
            wrong.insert(attempt.code)
            throttle.failed(source.user, from: source.address, now: now)
        }
    }

    /// Removes a pending attempt, and returns the clients that wait for its result.
    public mutating func removeWaiters(of attempt: Attempt) -> [PasswordCheck.Waiter] {
        let address = attempt.source.address
        waitingByAddress[address] = waitingByAddress[address].flatMap { $0 > 1 ? $0 - 1 : nil }
        return waiters.removeValue(forKey: attempt) ?? []
    }
}
