// Whether passwords are right, found out beside the loop: a look at one takes some 50 ms and 16 MiB.

import Cryptography
import EventLoop
import KVBase
import RouterCore
import SecurityCore
import Threads

/// Does the hashing and waiting that `LoginGate` decides on. Used on the loop's thread.
final class PasswordChecks {
    typealias Secret = PasswordCheck.Secret
    typealias Asker = PasswordCheck.Asker
    typealias Verdict = PasswordCheck.Verdict
    typealias Source = LoginGate.Source

    private struct Question {
        var attempt: LoginGate.Attempt
        var password: Bytes
        var secret: Secret

        var source: Source { attempt.source }
    }

    private struct Result: Sendable {
        var question: Question
        var match: Bytes?
        var took: Nanoseconds
        var thread: WorkerThread
    }

    private static let threadsMax = 4

    private let loop: EventLoop
    /// The key is private to this process, so cached results are useless outside it.
    private let key = SecureRandom.bytes(32)
    private var gate = LoginGate()
    /// The checks that wait for a thread, in order of arrival.
    private var questions: [Question] = []
    /// The sources with a running check. Each has at most one, so that a guesser cannot occupy all threads.
    private var busy: Set<Source> = []
    private var threads: [WorkerThread] = []
    private var idle: [WorkerThread] = []
    private var results: Mailbox<Result>!
    /// The duration of the latest verification. Refusing an unknown user takes as long, so that timing does not reveal users.
    private var lookDuration = Nanoseconds.milliseconds(50)

    init(loop: EventLoop) {
        self.loop = loop
        results = loop.makeMailbox(capacity: Self.threadsMax) { [unowned self] results in
            for result in results { didLook(result) }
        }
    }

    /// Ends the threads. Running checks finish, and their results are dropped.
    func close() {
        for thread in threads { thread.close() }
        (threads, idle, questions) = ([], [], [])
    }

    // MARK: Asking

    /// Starts to check a password. The waiter's `completion` is never called before this returns.
    func check(_ password: Bytes, _ secret: Secret, from source: Source, _ asker: Asker) -> Verdict
    {
        let attempt = LoginGate.Attempt(
            code: code(of: password, secret, source.user), source: source)
        let texts: [Bytes]? = if case .texts(let texts) = secret { texts } else { nil }
        switch gate.admit(attempt, isPlainText: texts != nil, asker: asker, now: loop.now) {
        case .accept(let match): return .accepted(match: match)
        case .overloaded: return .overloaded
        case .joined: break
        case .refuse(let delay): refuse(asker, after: delay)
        case .compareNow:
            let match = Self.match(password, in: texts ?? [])
            gate.record(attempt, match: match, now: loop.now)
            if let match { return .accepted(match: match) }
            refuse(asker, after: lookDuration)
        case .verify(let delay):
            let question = Question(attempt: attempt, password: password, secret: secret)
            loop.schedule(after: delay) { [weak self] in self?.look(question) }
        }
        return .pending
    }

    private func refuse(_ asker: Asker, after delay: Nanoseconds) {
        loop.schedule(after: delay) { if asker.isWaiting() { asker.response(nil) } }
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

    /// Returns the text that equals the password. It compares all of them, so that timing does not reveal which.
    private static func match(_ password: Bytes, in texts: [Bytes]) -> Bytes? {
        texts.filter { SecureBytes.areEqual(password, $0) }.first
    }

    private func startNext() {
        while let position = questions.firstIndex(where: { !busy.contains($0.source) }) {
            let question = questions[position]
            guard case .verifiers(let verifiers) = question.secret,
                gate.isAwaited(question.attempt)
            else {
                _ = gate.removeAskers(of: question.attempt)
                questions.remove(at: position)
                continue
            }
            let known = gate.knownMatch(of: question.attempt)
            if known != nil || gate.isKnownWrong(question.attempt) {
                questions.remove(at: position)
                finish(question, match: known)
                continue
            }
            guard let thread = acquireThread() else { return }
            questions.remove(at: position)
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

    private func didLook(_ result: Result) {
        idle.append(result.thread)
        busy.remove(result.question.source)
        lookDuration = result.took
        finish(result.question, match: result.match)
        startNext()
    }

    private func finish(_ question: Question, match: Bytes?) {
        gate.record(question.attempt, match: match, now: loop.now)
        for asker in gate.removeAskers(of: question.attempt) where asker.isWaiting() {
            asker.response(match)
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
