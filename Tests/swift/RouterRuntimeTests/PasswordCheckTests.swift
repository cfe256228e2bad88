// How passwords are looked at: once each, beside the loop, and later for who guesses.

import Cryptography
import EventLoop
import KVBase
import Testing

@testable import RouterCore
@testable import RouterRuntime

@Suite struct PasswordCheckTests {
    private let loop: EventLoop
    private let checks: PasswordChecks
    private let verifier = Password.verifier(of: Bytes("right".utf8))
    private let answers = Answers()

    private final class Answers {
        var given: [Bool] = []
        var wanted = 0
    }

    init() throws {
        loop = try EventLoop()
        checks = PasswordChecks(loop: loop)
    }

    /// Whether it is known at once. Otherwise the loop goes on until all have their answer.
    private func ask(
        _ password: String, from host: String = "10.0.0.7", secret: PasswordChecks.Secret? = nil,
        isWaiting: Bool = true
    ) -> Bool {
        answers.wanted += 1
        let verdict = checks.check(
            Bytes(password.utf8), secret ?? .verifiers([verifier]),
            from: PasswordChecks.Source(user: "anna", host: host),
            PasswordChecks.Waiter(isWaiting: { isWaiting }) { [answers, loop] match in
                answers.given.append(match != nil)
                if answers.given.count == answers.wanted { loop.stop() }
            })
        let isKnown = verdict == .accepted(match: verifier)
        if isKnown { answers.wanted -= 1 }
        return isKnown
    }

    private func run() {
        loop.schedule(after: .seconds(20)) { [loop] in loop.stop() }
        loop.run()
        checks.close()
    }

    @Test func aRightOneIsLookedAtOnce() {
        // A loop runs once, so what comes later comes from within.
        var isKnownAfterwards = false
        for _ in 0..<20 { #expect(!ask("right")) }
        loop.schedule(after: .milliseconds(1), repeating: .milliseconds(1)) { [loop, answers] in
            guard answers.given.count == 20 else { return }
            isKnownAfterwards = ask("right", from: "10.0.0.8")
            loop.stop()
        }
        answers.wanted = 21
        run()
        #expect(answers.given == Array(repeating: true, count: 20))
        #expect(isKnownAfterwards)
    }

    @Test func guessesWaitAndOthersDoNot() {
        var order: [String] = []
        func record(_ name: String, _ password: String, from host: String) {
            answers.wanted += 1
            _ = checks.check(
                Bytes(password.utf8), .text(Bytes("right".utf8)),
                from: PasswordChecks.Source(user: "anna", host: host),
                PasswordChecks.Waiter(isWaiting: { true }) { [answers, loop] match in
                    order.append("\(name) \(match != nil)")
                    answers.given.append(match != nil)
                    if answers.given.count == answers.wanted { loop.stop() }
                })
        }
        // Those behind the first wait for each other, whoever they are.
        for number in 1...3 { record("guess", "wrong \(number)", from: "10.0.0.66") }
        record("owner", "right", from: "10.0.0.66")
        record("neighbour", "wrong", from: "10.0.0.7")
        run()
        #expect(order.last == "owner true" && order.count == 5)
        #expect(order.firstIndex(of: "neighbour false")! < 3)
    }

    @Test func aCachedPasswordDoesNotOvertakeGuesses() {
        _ = checks.check(
            Bytes("right".utf8), .verifiers([verifier]),
            from: .init(user: "anna", host: "10.0.0.7"),
            PasswordChecks.Waiter(isWaiting: { true }) { _ in
                for password in ["a", "b", "right"] { #expect(!ask(password, from: "10.0.0.66")) }
                #expect(ask("right"))
            })
        run()
        #expect(answers.given == [false, false, true])
    }

    @Test func waitingAttemptsAreLimitedPerAddress() {
        func check(_ user: String, _ host: String) -> PasswordChecks.Verdict {
            checks.check(
                [1], .none, from: .init(user: user, host: host), .init(isWaiting: { true }) { _ in }
            )
        }
        for number in 0..<LoginGate.waitingPerAddressMax {
            #expect(check("user\(number)", "10.0.0.66") == .pending)
        }
        #expect(check("anna", "10.0.0.66") == .overloaded)
        #expect(!ask("right"))
        run()
        #expect(answers.given == [true])
    }

    private func verdict(_ password: String, from host: String, user: String = "anna")
        -> PasswordChecks.Verdict
    {
        checks.check(
            Bytes(password.utf8), user == "anna" ? .text(Bytes("right".utf8)) : .none,
            from: .init(user: user, host: host), .init(isWaiting: { false }) { _ in })
    }

    @Test func unverifiedGuessesSuspendTheShortcut() {
        let (host, accepted) = (
            "10.0.0.7", PasswordChecks.Verdict.accepted(match: Bytes("right".utf8))
        )
        #expect(verdict("right", from: host) == accepted)
        for number in 0..<LoginGate.waitingPerAddressMax {
            _ = verdict("\(number)", from: host, user: "bert")
        }
        for number in 0..<KnownPasswords.guessesMax {
            #expect(verdict("right", from: host) == accepted)
            #expect(verdict("\(number)", from: host) == .overloaded)
        }
        #expect(verdict("right", from: host) == .overloaded)
        #expect(!ask("right", from: "10.0.0.8"))
        run()
    }

    @Test func loginsNeitherEndNorProlongASuspension() {
        var known = KnownPasswords()
        for _ in 0..<KnownPasswords.guessesMax { known.countAttempt([2], now: .origin) }
        _ = known.insert([1])
        let soon = Instant.origin + .seconds(1)
        known.countAttempt([1], now: soon)
        #expect(!known.skipsDelay([1], now: soon))
        #expect(known.skipsDelay([1], now: Instant.origin + KnownPasswords.quietPeriod))
    }

    @Test func aFewAddressesCannotBlockAllLogins() {
        for number in 0..<LoginGate.waitingMax {
            _ = verdict("\(number)", from: "10.0.1.\(number % 16)", user: "bert")
        }
        #expect(verdict("more", from: "10.0.1.1") == .overloaded)
        for _ in 0..<2 { #expect(!ask("right")) }
        run()
        #expect(answers.given == [true, true])
    }

    @Test func whoLeftCostsNoLook() {
        #expect(!ask("wrong", isWaiting: false))
        answers.wanted = 1
        #expect(!ask("right"))
        answers.wanted = 1
        run()
        #expect(answers.given == [true])
    }
}
