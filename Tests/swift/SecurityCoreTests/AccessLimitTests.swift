// Limits on unauthenticated clients, and on copies of records.

import KVBase
import SecurityCore
import Testing

@Suite struct AccessLimitTests {
    private final class Connection {}

    private let address = SocketAddress(host: "10.0.0.1", port: 1)

    @Test func aFloodDisplacesItsOwnConnections() {
        var pending = PendingLogins<Connection>()
        let admin = Connection()
        let flood = (0..<4).map { _ in Connection() }
        pending.insert(admin, host: "10.0.0.1")
        for connection in flood { pending.insert(connection, host: "10.0.0.66") }
        pending.remove(flood[0])
        for expected in [flood[1], flood[2], admin, flood[3], nil] {
            let evicted = pending.evict()
            #expect(evicted === expected)
        }
    }

    @Test func aYoungLoginGivesWayOnlyToASmallerShare() {
        var pending = PendingLogins<Connection>()
        let later = Instant.origin + .seconds(1)
        let young = [Connection(), Connection()]
        for one in young { pending.insert(one, host: "10.0.0.1", protectedUntil: later) }
        let steps: [(String, Instant, Connection?)] = [
            ("10.0.0.1", .origin, nil), ("10.0.0.2", .origin, young[0]),
            ("10.0.0.2", .origin, nil), ("10.0.0.1", later, young[1]),
        ]
        for (host, now, expected) in steps {
            let evicted = pending.evict(for: host, now: now)
            #expect(evicted === expected)
        }
    }

    @Test func oversizedUserNamesShareOneRecord() {
        var throttle = LoginThrottle()
        let long = String(repeating: "n", count: 1_000)
        throttle.failed(long + "1", from: address, now: .origin)
        #expect(throttle.wait(for: long + "2", from: address, now: .origin) > .zero)
    }

    @Test func aDayOfGuessingMakesFewReportsAndLosesNoFailure() {
        var failures = FailedLogins()
        var now = Instant.origin
        var counts: [Int] = []
        for step in 0..<9_000 {
            if step < 8_640 { failures.record(user: "anna", address: address, tool: "kvctl") }
            if let report = failures.popReport(now: now) { counts.append(report.count) }
            now = now + .seconds(10)
        }
        #expect(counts.first == 1 && counts.count <= 31)
        #expect(counts.reduce(0, +) == 8_640)
    }

    @Test func aCopyGainsReadersOnlyThroughAReaderOrAnAdmin() {
        func user(_ name: String, _ pattern: String, _ role: OperatorRole = .operator) -> User {
            User(
                name: name, role: role, rules: [AccessRule(GlobPattern(Bytes(pattern.utf8)), .read)]
            )
        }
        let (ops, clerk, odd) = (user("ops", "scratch*"), user("clerk", "pay*"), user("odd", "_*"))
        let state = SecurityState(users: [ops, clerk, odd])
        func reader(_ source: RecordScope, _ copy: RecordScope, by caller: User) -> String? {
            state.unauthorizedReader(ofCopy: copy, from: source, by: caller)?.name
        }
        #expect(reader(.table("pay"), .table("scratch"), by: ops) == "ops")
        #expect(reader(.table("pay"), .table("scratch"), by: odd) == "ops")
        #expect(reader(.table("pay"), .table("scratch"), by: clerk) == nil)
        #expect(reader(.table("pay"), .table("scratch"), by: user("root", "x", .admin)) == nil)
        #expect(reader(.table("pay"), .table("pay2"), by: ops) == nil)
        #expect(reader(.table("pay"), .database(0), by: ops) == "ops")
        #expect(reader(.database(0), .table("scratch"), by: odd) == "ops")
        #expect(reader(.database(0), .database(0), by: ops) == nil)
        #expect(reader(.database(1), .database(2), by: ops) == nil)
    }
}
