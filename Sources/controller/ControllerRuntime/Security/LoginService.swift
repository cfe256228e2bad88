import ControllerCore
import Cryptography
import EventLoop
import KVBase
import Metrics
import SecurityCore
import SystemdSupport

/// Checks the passwords of kvctl and console logins off the loop, slows down guessing, and records failures.
final class LoginService {

    private let core: CoreDriver
    private let audit: AuditLog
    private let failedLogins: Counter
    private let log: ComponentLog
    private let queue: PasswordQueue

    init(core: CoreDriver, audit: AuditLog, failedLogins: Counter, log: ComponentLog) {
        self.core = core
        self.audit = audit
        self.failedLogins = failedLogins
        self.log = log
        queue = PasswordQueue(core.loop)
    }

    func close() { queue.jobs.close() }

    /// Checks a user's password off the event loop, after a delay if recent attempts failed. `completion` gets the
    /// stored verifier (salted hash) that matches, or empty bytes if none does. Throws `.overloaded` if too many checks
    /// are waiting.
    func verify(
        _ password: Bytes, of identity: Identity, from address: SocketAddress, tool: String,
        _ completion: @escaping (Result<Bytes, DatabaseError>) -> Void
    ) throws(DatabaseError) {

        // Keeps oversized names and control characters out of memory and logs.
        let name = Identity.isValidName(identity.name) ? identity.name : "(invalid name)"
        let wait = try queue.enter(name, from: address, now: core.loop.now)
        core.loop.schedule(after: wait) { [weak self] in
            guard let self else { return }
            let user =
                identity.kind == .user ? core.controller?.security.state.user(named: name) : nil
            let known = user.flatMap { $0.isEnabled ? $0.passwords : nil } ?? []
            queue.jobs.run("password") { () throws(DatabaseError) -> Bytes in
                // An unknown user takes as long, so that the time does not reveal which users exist.
                guard !known.isEmpty else {
                    _ = Password.verifier(of: password)
                    return []
                }
                return known.first { Password.matches(password, $0) } ?? []
            } _: { [weak self] result in
                guard let self else { return }
                let isCorrect = (try? result.get()).map { !$0.isEmpty }
                queue.leave(name, from: address, isCorrect: isCorrect, now: core.loop.now)
                if isCorrect == false { recordFailure(of: name, from: address, tool: tool) }
                completion(result)
            }
        }
    }

    func recordFailure(of user: String, from address: SocketAddress, tool: String) {
        failedLogins.increment()
        log.warning(
            "login failed: wrong password or API token, or unknown or disabled user",
            [LogField("user", user), LogField("address", address), LogField("tool", tool)])
        audit.recordFailedLogin(of: user, from: address, tool: tool)
    }
}

/// Limits the number of pending password checks, which are slow, and delays them after failed logins.
final class PasswordQueue {
    /// The most checks that may wait. Each takes 50 ms.
    static let waitingMax = 200
    /// How many checks beyond `waitingMax` are admitted from networks that have none waiting, so that a few networks
    /// cannot block all logins.
    static let waitingReserve = 200
    /// The most waiting checks per client network, so that password guessing does not delay other clients.
    static let waitingPerNetworkMax = 10
    /// The longest delay of a password check after failed logins. It is capped because a legitimate user may share the
    /// attacker's address.
    private static let delayMax = Nanoseconds.seconds(10)

    let jobs: BackgroundJobs
    private var throttle = LoginThrottle()
    private(set) var waiting: [String: Int] = [:]

    init(_ loop: EventLoop) { jobs = BackgroundJobs(loop) }

    /// Admits a password check, and returns how long to delay it because of earlier failures. The caller must call
    /// `leave` afterwards. Throws `.overloaded` if too many checks are waiting.
    func enter(
        _ user: String, from address: SocketAddress, now: Instant
    ) throws(DatabaseError) -> Nanoseconds {
        let network = LoginThrottle.network(of: address.host)
        let count = waiting[network] ?? 0
        let totalMax = Self.waitingMax + (count == 0 ? Self.waitingReserve : 0)
        guard count < Self.waitingPerNetworkMax, waiting.values.reduce(0, +) < totalMax else {
            throw DatabaseError(.overloaded, "too many concurrent logins; try again shortly")
        }
        waiting[network] = count + 1
        return min(throttle.wait(for: user, from: address, now: now), Self.delayMax)
    }

    /// Ends a check that `enter` admitted. `isCorrect` is nil if the password was not checked.
    func leave(_ user: String, from address: SocketAddress, isCorrect: Bool?, now: Instant) {
        let network = LoginThrottle.network(of: address.host)
        waiting[network] = waiting[network].flatMap { $0 > 1 ? $0 - 1 : nil }
        switch isCorrect {
        case true?: throttle.passed(user, from: address)
        case false?: throttle.failed(user, from: address, now: now)
        case nil: break
        }
    }
}
