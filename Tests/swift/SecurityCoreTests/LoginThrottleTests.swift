import KVBase
import Testing

@testable import SecurityCore

struct LoginThrottleTests {
    private let stranger = SocketAddress(host: "10.0.0.66", port: 4_000)
    private let own = SocketAddress(host: "10.0.0.7", port: 4_000)

    @Test func whoGuessesWaitsEverLonger() {
        var throttle = LoginThrottle()
        var now = Instant(nanoseconds: 1_000_000_000)
        var waits: [UInt64] = []
        for _ in 0..<9 {
            let wait = throttle.wait(for: "anna", from: stranger, now: now)
            waits.append(wait.count / 1_000_000)
            now = now + wait
            throttle.failed("anna", from: stranger, now: now)
        }
        #expect(waits == [0, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000])
        #expect(throttle.wait(for: "anna", from: own, now: now) == .zero)
        #expect(throttle.wait(for: "bert", from: stranger, now: now) == .zero)
        #expect(throttle.wait(for: "anna", from: stranger, now: now + .seconds(700)) == .zero)
    }

    /// A hundred at once are not looked at earlier than a hundred in a row.
    @Test func guessesAtTheSameTimeWaitForEachOther() {
        var throttle = LoginThrottle()
        let now = Instant(nanoseconds: 1_000_000_000)
        throttle.failed("anna", from: stranger, now: now)
        let waits = (0..<4).map { _ in
            throttle.wait(for: "anna", from: stranger, now: now).count / 1_000_000
        }
        #expect(waits == [100, 200, 300, 400])
        throttle.passed("anna", from: stranger)
        #expect(throttle.wait(for: "anna", from: stranger, now: now) == .zero)
    }

    /// Whoever makes up names cannot have it forget a user.
    @Test func manyNamesPushNobodyOut() {
        var throttle = LoginThrottle()
        let now = Instant(nanoseconds: 1_000_000_000)
        for _ in 0..<3 { throttle.failed("anna", from: stranger, now: now) }
        for number in 0..<25_000 { throttle.failed("name-\(number)", from: stranger, now: now) }
        #expect(throttle.wait(for: "anna", from: stranger, now: now) > .milliseconds(300))
    }

    @Test(arguments: [
        ("10.0.0.7", "10.0.0.7"), ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2"),
        ("2001:db8::9", "2001:db8:0:0"), ("::1", "0:0:0:0"), ("fe80::1%eth0", "fe80:0:0:0"),
        ("::ffff:10.0.0.7", "::ffff:10.0.0.7"), ("name", "name"), ("", ""), ("::", "0:0:0:0"),
    ])
    func networks(_ host: String, _ network: String) {
        #expect(LoginThrottle.network(of: host) == network)
    }
}
