// Whether passwords are right, found out beside the loop: a look at one takes some 50 ms and 16 MiB.

import Cryptography
import EventLoop
import KVBase
import SecurityCore
import SessionCore
import Threads

/// Belongs to the loop's thread. What was found out once needs no second look; new guesses of the same user and address
/// wait ever longer, but never so long that somebody who knows the password is locked out.
final class PasswordChecks {
    typealias Secret = PasswordCheck.Secret
    typealias Asker = PasswordCheck.Asker
    typealias Verdict = PasswordCheck.Verdict

    /// Who says a password.
    struct Source: Hashable, Sendable {
        var user: String
        /// The network as `LoginThrottle` groups addresses, without a port.
        var address: SocketAddress

        init(user: String, host: String) {
            self.user = user
            address = SocketAddress(host: LoginThrottle.network(of: host), port: 0)
        }
    }

    /// One password from one source.
    private struct Attempt: Hashable {
        var code: Bytes
        var source: Source
    }

    private struct Question {
        var code: Bytes
        var source: Source
        var password: Bytes
        var secret: Secret

        var attempt: Attempt { Attempt(code: code, source: source) }
    }

    private struct Result: Sendable {
        var question: Question
        var match: Bytes?
        var took: Nanoseconds
        var thread: WorkerThread
    }

    private static let threadsMax = 4
    private static let delayMax = Nanoseconds.seconds(10)
    /// Before a password is called wrong that was wrong before. It is no guess, and holds up nobody else.
    private static let repeatedDelay = Nanoseconds.seconds(1)
    private static let memoryMax = 10_000
    /// Limits on distinct waiting attempts, which outlive their connections: in total, and from one address.
    static let waitingMax = 4_096
    static let waitingPerAddressMax = 512
    /// Extra room for addresses with nothing waiting, so that a few addresses cannot block all logins.
    private static let waitingReserve = 4_096

    private let loop: EventLoop
    /// Of this process: what it remembers says nothing to anybody else.
    private let key = SecureRandom.bytes(32)
    /// Codes of passwords with what they were held to, so that nothing has to be forgotten when a user changes.
    private var right: [Bytes: Bytes] = [:]
    private var wrong: Set<Bytes> = []
    /// Attempts that succeeded before. Only these skip the delay.
    private var trusted: [Source: KnownPasswords] = [:]
    private var trustedCount = 0
    private var brake = LoginThrottle()
    /// Whoever says the same meanwhile waits for the same answer.
    private var askers: [Attempt: [Asker]] = [:]
    private var waitingByAddress: [SocketAddress: Int] = [:]
    /// Waiting for a thread, in the order of their coming.
    private var questions: [Question] = []
    /// Under way: one of each source, so that guesses of one leave threads to others.
    private var busy: Set<Source> = []
    private var threads: [WorkerThread] = []
    private var idle: [WorkerThread] = []
    private var results: Mailbox<Result>!
    /// What the newest look took: as long as it seems to take for users that there are not.
    private var lookDuration = Nanoseconds.milliseconds(50)

    init(loop: EventLoop) {
        self.loop = loop
        results = loop.makeMailbox(capacity: Self.threadsMax) { [unowned self] results in
            for result in results { didLook(result) }
        }
    }

    /// Ends the threads. What is under way is finished, and nobody hears of it.
    func close() {
        for thread in threads { thread.close() }
        (threads, idle, questions) = ([], [], [])
    }

    // MARK: Asking

    /// Never answers `asker` before it returns.
    func check(_ password: Bytes, _ secret: Secret, from source: Source, _ asker: Asker) -> Verdict
    {
        let code = code(of: password, secret, source.user)
        let question = Question(code: code, source: source, password: password, secret: secret)
        if let match = right[code], trusted[source]?.skipsDelay(code, now: loop.now) == true {
            return .accepted(match: match)
        }
        if wrong.contains(code) {
            refuse(asker, after: Self.repeatedDelay)
            return .pending
        }
        let waiting = waitingByAddress[source.address] ?? 0
        let totalMax = Self.waitingMax + (waiting == 0 ? Self.waitingReserve : 0)
        let isFull = waiting >= Self.waitingPerAddressMax || askers.count >= totalMax
        guard askers[question.attempt] == nil else {
            // Otherwise the one guess that is not refused would be the application's password.
            if isFull, trusted[source]?.isSuspended(now: loop.now) == true { return .overloaded }
            askers[question.attempt]!.append(asker)
            return .pending
        }
        trusted[source]?.countAttempt(code, now: loop.now)
        guard !isFull else { return .overloaded }
        let delay = min(
            brake.wait(for: source.user, from: source.address, now: loop.now), Self.delayMax)
        if delay == .zero, case .texts(let texts) = secret {
            let match = Self.match(password, in: texts)
            note(question, match: match)
            if let match { return .accepted(match: match) }
            refuse(asker, after: lookDuration)
            return .pending
        }
        // The cache must not overtake earlier attempts: among parallel guesses, the fast one would be the right one.
        if delay == .zero, waiting == 0, let match = right[code] {
            note(question, match: match)
            return .accepted(match: match)
        }
        askers[question.attempt] = [asker]
        waitingByAddress[source.address] = waiting + 1
        loop.schedule(after: delay) { [weak self] in self?.look(question) }
        return .pending
    }

    private func removeAskers(of question: Question) -> [Asker] {
        let address = question.source.address
        waitingByAddress[address] = waitingByAddress[address].flatMap { $0 > 1 ? $0 - 1 : nil }
        return askers.removeValue(forKey: question.attempt) ?? []
    }

    private func refuse(_ asker: Asker, after delay: Nanoseconds) {
        loop.schedule(after: delay) { if asker.isWaiting() { asker.answer(nil) } }
    }

    private func code(of password: Bytes, _ secret: Secret, _ user: String) -> Bytes {
        var writer = ByteWriter()
        writer.write(user)
        secret.encode(into: &writer)
        writer.write(password)
        return SecureBytes.authenticationCode(of: writer.take(), key: key)
    }

    // MARK: Looking

    private func look(_ question: Question) {
        switch question.secret {
        case .verifiers:
            questions.append(question)
            if !busy.contains(question.source) { startNext() }
        case .texts(let texts):
            finish(question, match: Self.match(question.password, in: texts))
        case .none:
            loop.schedule(after: lookDuration) { [weak self] in
                self?.finish(question, match: nil)
            }
        }
    }

    /// Looks at all of them, whichever it is.
    private static func match(_ password: Bytes, in texts: [Bytes]) -> Bytes? {
        texts.filter { SecureBytes.areEqual(password, $0) }.first
    }

    private func startNext() {
        while let place = questions.firstIndex(where: { !busy.contains($0.source) }) {
            let question = questions[place]
            guard case .verifiers(let verifiers) = question.secret,
                askers[question.attempt]!.contains(where: { $0.isWaiting() })
            else {
                _ = removeAskers(of: question)
                questions.remove(at: place)
                continue
            }
            if right[question.code] != nil || wrong.contains(question.code) {
                questions.remove(at: place)
                finish(question, match: right[question.code])
                continue
            }
            guard let thread = takeThread() else { return }
            questions.remove(at: place)
            busy.insert(question.source)
            let results = results!
            thread.submit {
                let start = EventLoop.monotonicNow()
                let match = verifiers.first { Password.matches(question.password, $0) }
                let took = EventLoop.monotonicNow() - start
                _ = results.post(
                    Result(question: question, match: match, took: took, thread: thread))
            }
        }
    }

    /// Nil while all are at work, or when there can be none.
    private func takeThread() -> WorkerThread? {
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

    private func didLook(_ result: Result) {
        idle.append(result.thread)
        busy.remove(result.question.source)
        lookDuration = result.took
        finish(result.question, match: result.match)
        startNext()
    }

    private func finish(_ question: Question, match: Bytes?) {
        note(question, match: match)
        for asker in removeAskers(of: question) where asker.isWaiting() {
            asker.answer(match)
        }
    }

    private func note(_ question: Question, match: Bytes?) {
        let source = question.source
        if let match {
            if trustedCount >= Self.memoryMax { (right, trusted, trustedCount) = ([:], [:], 0) }
            right[question.code] = match
            if trusted[source, default: KnownPasswords()].insert(question.code) {
                trustedCount += 1
            }
            brake.passed(source.user, from: source.address)
        } else {
            if wrong.count >= Self.memoryMax { wrong = [] }
            wrong.insert(question.code)
            brake.failed(source.user, from: source.address, now: loop.now)
        }
    }
}

extension PasswordCheck.Secret {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .verifiers(let all):
            writer.write(UInt8(1))
            writer.write(list: all) { writer, verifier in writer.write(verifier) }
        case .texts(let all):
            writer.write(UInt8(2))
            writer.write(list: all) { writer, text in writer.write(text) }
        case .none: writer.write(UInt8(3))
        }
    }
}
