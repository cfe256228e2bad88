import KVBase
import Testing

@testable import RouterCore

@Suite final class LoginGateTests {
    private var gate = LoginGate()

    private func attempt(_ password: String, host: String = "10.0.0.7") -> LoginGate.Attempt {
        LoginGate.Attempt(code: Bytes(password.utf8), source: .init(user: "anna", host: host))
    }

    private func admit(_ attempt: LoginGate.Attempt, isPlainText: Bool = false)
        -> LoginGate.Decision
    {
        gate.admit(
            attempt, isPlainText: isPlainText, waiter: .init(isWaiting: { true }) { _ in },
            now: .origin)
    }

    @Test func equalAttemptsShareOneVerification() {
        #expect(admit(attempt("right")) == .verify(after: .zero))
        #expect(admit(attempt("right")) == .joined)
        gate.record(attempt("right"), match: [1], now: .origin)
        #expect(gate.removeWaiters(of: attempt("right")).count == 2)
        #expect(admit(attempt("right", host: "10.0.0.8")) == .accept(match: [1]))
    }

    @Test func aFailureDelaysOnlyNewGuessesOfItsSource() {
        gate.record(attempt("right"), match: [1], now: .origin)
        gate.record(attempt("wrong"), match: nil, now: .origin)
        #expect(admit(attempt("wrong")) == .refuse(after: .seconds(1)))
        #expect(admit(attempt("new"), isPlainText: true) == .verify(after: .milliseconds(100)))
        #expect(admit(attempt("new", host: "10.0.0.8"), isPlainText: true) == .compareNow)
        #expect(admit(attempt("right")) == .accept(match: [1]))
    }

    @Test func delaysAndWaitingAttemptsAreBounded() {
        gate.record(attempt("wrong"), match: nil, now: .origin)
        for number in 0..<LoginGate.waitingPerAddressMax { _ = admit(attempt("\(number)")) }
        #expect(admit(attempt("right")) == .overloaded)
        _ = gate.removeWaiters(of: attempt("0"))
        #expect(admit(attempt("right")) == .verify(after: .seconds(10)))
    }
}
