// What routers report about transactions, and blocks that are atomic only within each shard.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

@Suite struct TransactionScopeTests {
    private let host = TestHost()
    /// Its first part is for node 1, and its second for node 2.
    private let block = ["HINCRBY t a 1", "HINCRBY t x 10", "PING", "HINCRBY t a 1"]

    private func configure(_ change: @escaping (inout Table) -> Void) {
        host.configureTable = { if $0.name == "t" { change(&$0) } }
        host.publishMap()
    }

    private func allowDivision() { configure { $0.transactionScope = .shard } }

    /// Returns the last reply after a short wait for retries.
    @discardableResult private func exec(_ client: TestClient, _ commands: [String]) -> String? {
        client.send(["MULTI"] + commands + ["EXEC"])
        host.run()
        host.wait(.milliseconds(200))
        return client.takeReplies().last
    }

    @Test func aConditionKeepsABlockWhole() {
        allowDivision()
        #expect(exec(host.connect(), block + ["KV.PUT t a 1 IF ABSENT"]) == "-ERR")
        #expect(host.store.writeCount == 0)
    }

    @Test func aTableIsReportedUntilItIsColocated() {
        let client = host.connect()
        #expect(host.exchange(client, "CLIENT SETNAME shop") == ["OK"])
        for _ in 0..<3 { exec(client, ["HSET t a 1 b 2"]) }
        let link = TransactionLink(
            first: ShardID(3), second: ShardID(3), isRefused: false,
            client: "shop (default at 192.0.2.1)")
        #expect(host.linkReports == [[link]])
        host.wait(.seconds(1))
        #expect(host.linkReports == [[link], [link]])
        configure { $0.colocation = Colocation(set: 1) }
        exec(client, ["HSET t a 1 b 2"])
        host.wait(.seconds(1))
        exec(client, ["HSET t a 1 b 2"])
        host.wait(.seconds(1))
        // One more report renews the colocation.
        #expect(host.linkReports.count == 3)
    }

    @Test func aRefusalIsReported() {
        #expect(host.exchange(host.connect(), "MULTI", "HSET t a 1 x 2", "EXEC").last == "-ERR")
        #expect(
            host.linkReports.joined().map(\.isRefused) == [true])
    }

    @Test func aBlockSpansGroupsAndReportsNothing() {
        allowDivision()
        let client = host.connect()
        #expect(exec(client, block + ["HSET t b 1 y 2", "HMGET t y a"]) == "[1 10 PONG 2 2 [2 2]]")
        #expect(exec(client, ["HGET t a", "HGET t b"]) == "[2 1]")
        #expect(host.linkReports.isEmpty)
    }

    @Test func aWatchOrAnotherTableNeedsOneGroup() {
        allowDivision()
        let client = host.connect()
        #expect(exec(client, block + ["INCR k"]) == "-ERR")
        #expect(host.exchange(client, "WATCH k") == ["OK"])
        #expect(exec(client, block) == "-ERR")
        host.wait(.seconds(1))
        #expect(host.linkReports.joined().map(\.isRefused) == [true, true])
        #expect(host.store.writeCount == 0)
    }

    @Test(arguments: [1, 2, 3])
    func staleEpochsApplyNoPartTwice(count: Int) {
        allowDivision()
        let client = host.connect()
        host.nodeErrors = Array(repeating: .staleEpoch, count: count)
        #expect(exec(client, block) == "[1 10 PONG 2]")
        #expect(host.exchange(client, "HMGET t a x") == ["[2 10]"])
        #expect(host.store.writeCount == 3)
    }

    @Test func aFailedPartFailsOnlyItsCommands() {
        allowDivision()
        let client = host.connect()
        host.nodeErrors = [.overloaded, .overloaded]
        #expect(exec(client, block) == "-TRYAGAIN")
        host.nodeErrors = [.overloaded]
        #expect(exec(client, block) == "[-TRYAGAIN 10 PONG -TRYAGAIN]")
        #expect(host.exchange(client, "HMGET t a x") == ["[nil 10]"])
    }

    @Test func aPartThatStaysStaleEndsAtTheDeadline() {
        allowDivision()
        let client = host.connect()
        host.willApply = { [unowned host] in
            host.nodeErrors = $0.group == GroupID(1) ? [.staleEpoch] : []
        }
        exec(client, block)
        host.wait(.seconds(5))
        #expect(client.takeReplies() == ["[-UNAVAILABLE 10 PONG -UNAVAILABLE]"])
        #expect(host.store.writeCount == 1)
    }

    @Test(arguments: [false, true])
    func aStalePartIsNotSentAfterADisconnectOrALostPermission(disconnects: Bool) {
        func setUser(_ permissions: TablePermissions) {
            let rules = [AccessRule(GlobPattern(Bytes("t".utf8)), permissions)]
            let user = User(name: "app", passwords: [Bytes("one".utf8)], rules: rules)
            host.router.setSecurity(
                SecurityState(number: 1, mode: .accept, users: [user]), formerAuthorities: [])
        }
        allowDivision()
        setUser([.read, .write])
        let client = host.connect()
        #expect(host.exchange(client, "AUTH app one") == ["OK"])
        host.nodeErrors = [.staleEpoch]
        client.send(["MULTI"] + block + ["EXEC"])
        host.run()
        if disconnects { client.close() } else { setUser(.read) }
        host.run()
        host.wait(.milliseconds(200))
        #expect(disconnects || client.takeReplies().last == "[-TRYAGAIN 10 PONG -TRYAGAIN]")
        #expect(host.store.writeCount == 1 && host.router.core.pendingOperations == 0)
    }
}
