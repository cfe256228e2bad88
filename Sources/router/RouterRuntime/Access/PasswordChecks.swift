import Cryptography
import EventLoop
import KVBase
import RouterCore
import Threads

/// Verifies passwords on worker threads, since each hash takes about 50 ms and 16 MiB, and applies the delays that
/// `LoginGate` decides on. Used on the event loop's thread.
final class PasswordChecks {
    typealias Secret = PasswordCheck.Secret
    typealias Waiter = PasswordCheck.Waiter
    typealias Verdict = PasswordCheck.Verdict
    typealias Source = LoginGate.Source

    private struct Verification {
        var attempt: LoginGate.Attempt
        var password: Bytes
        var secret: Secret

        var source: Source { attempt.source }
    }

    private struct Result: Sendable {
        var verification: Verification
        var match: Bytes?
        var took: Nanoseconds
        var thread: WorkerThread
    }

    private static let threadsMax = 4

    private let loop: EventLoop
    /// The random key that turns a login attempt into its cache key. It never leaves the process, so cached results are
    /// useless outside it.
    private let key = SecureRandom.bytes(32)
    private var gate = LoginGate()
    /// The checks that wait for a thread, in order of arrival.
    private var verifications: [Verification] = []
    /// The pairs of user and host that have a running check. A pair runs at most one check at a time, so that a
    /// password guesser cannot occupy all threads.
    private var busy: Set<Source> = []
    private var threads: [WorkerThread] = []
    private var idle: [WorkerThread] = []
    private var results: Mailbox<Result>!
    /// The duration of the latest verification. Refusing an unknown user takes as long, so that timing does not reveal users.
    private var verifyDuration = Nanoseconds.milliseconds(50)

    init(loop: EventLoop) {
        self.loop = loop
        results = loop.makeMailbox(capacity: Self.threadsMax) { [unowned self] results in
            for result in results { didVerify(result) }
        }
    }

    /// Ends the threads. Running checks finish, and their results are dropped.
    func close() {
        for thread in threads { thread.close() }
        (threads, idle, verifications) = ([], [], [])
    }

    // MARK: Asking

    /// Checks a password against `secret`, and returns the verdict if it is known at once. Otherwise returns
    /// `.pending`, and calls the waiter's `completion` later, never before this returns.
    func check(_ password: Bytes, _ secret: Secret, from source: Source, _ waiter: Waiter)
        -> Verdict
    {
        let attempt = LoginGate.Attempt(
            code: code(of: password, secret, source.user), source: source)
        let text: Bytes? = if case .text(let text) = secret { text } else { nil }
        switch gate.admit(attempt, isPlainText: text != nil, waiter: waiter, now: loop.now) {
        case .accept(let match): return .accepted(match: match)
        case .overloaded: return .overloaded
        case .joined: break
        case .refuse(let delay): refuse(waiter, after: delay)
        case .compareNow:
            let match = text.flatMap { Self.match(password, $0) }
            gate.record(attempt, match: match, now: loop.now)
            if let match { return .accepted(match: match) }
            refuse(waiter, after: verifyDuration)
        case .verify(let delay):
            let verification = Verification(attempt: attempt, password: password, secret: secret)
            loop.schedule(after: delay) { [weak self] in self?.verify(verification) }
        }
        return .pending
    }

    private func refuse(_ waiter: Waiter, after delay: Nanoseconds) {
        loop.schedule(after: delay) { if waiter.isWaiting() { waiter.completion(nil) } }
    }

    private func code(of password: Bytes, _ secret: Secret, _ user: String) -> Bytes {
        var writer = ByteWriter()
        writer.write(user)
        secret.encode(into: &writer)
        writer.write(password)
        return SecureBytes.authenticationCode(of: writer.take(), key: key)
    }

    // MARK: Looking

    private func verify(_ verification: Verification) {
        switch verification.secret {
        case .verifiers:
            verifications.append(verification)
            if !busy.contains(verification.source) { startNext() }
        case .text(let text):
            finish(verification, match: Self.match(verification.password, text))
        case .none:
            loop.schedule(after: verifyDuration) { [weak self] in
                self?.finish(verification, match: nil)
            }
        }
    }

    /// Returns `text` if it equals the password, in a time that does not reveal where they differ.
    private static func match(_ password: Bytes, _ text: Bytes) -> Bytes? {
        SecureBytes.areEqual(password, text) ? text : nil
    }

    private func startNext() {
        while let position = verifications.firstIndex(where: { !busy.contains($0.source) }) {
            let verification = verifications[position]
            guard case .verifiers(let verifiers) = verification.secret,
                gate.isAwaited(verification.attempt)
            else {
                _ = gate.removeWaiters(of: verification.attempt)
                verifications.remove(at: position)
                continue
            }
            let known = gate.knownMatch(of: verification.attempt)
            if known != nil || gate.isKnownWrong(verification.attempt) {
                verifications.remove(at: position)
                finish(verification, match: known)
                continue
            }
            guard let thread = acquireThread() else { return }
            verifications.remove(at: position)
            busy.insert(verification.source)
            let results = results!
            thread.submit {
                let start = EventLoop.monotonicNow()
                let match = verifiers.first { Password.matches(verification.password, $0) }
                let took = EventLoop.monotonicNow() - start
                _ = results.post(
                    Result(verification: verification, match: match, took: took, thread: thread))
            }
        }
    }

    /// Returns an idle or new thread; nil if all are busy and no other can be started.
    private func acquireThread() -> WorkerThread? {
        if let thread = idle.popLast() { return thread }
        guard threads.count < Self.threadsMax else { return nil }
        guard let thread = try? WorkerThread(name: "password-\(threads.count + 1)") else {
            if threads.isEmpty {
                loop.schedule(after: .seconds(1)) { [weak self] in self?.startNext() }
            }
            return nil
        }
        threads.append(thread)
        return thread
    }

    private func didVerify(_ result: Result) {
        idle.append(result.thread)
        busy.remove(result.verification.source)
        verifyDuration = result.took
        finish(result.verification, match: result.match)
        startNext()
    }

    private func finish(_ verification: Verification, match: Bytes?) {
        gate.record(verification.attempt, match: match, now: loop.now)
        for waiter in gate.removeWaiters(of: verification.attempt) where waiter.isWaiting() {
            waiter.completion(match)
        }
    }
}

extension PasswordCheck.Secret {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .verifiers(let all):
            writer.write(UInt8(1))
            writer.write(list: all) { writer, verifier in writer.write(verifier) }
        case .text(let text):
            writer.write(UInt8(2))
            writer.write(text)
        case .none: writer.write(UInt8(3))
        }
    }
}
