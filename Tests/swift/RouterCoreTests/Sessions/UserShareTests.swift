// When a budget of the router is exhausted, the user that holds the most bears the error.

import KVBase
import QuorumCore
import SecurityCore
import ShardCore
import Testing

@testable import RedisCommands
@testable import RouterCore

extension TestHost {
    /// Creates users with all permissions, whose passwords are their names.
    func addUsers(_ names: String...) {
        let rules = [AccessRule(GlobPattern(Bytes("*".utf8)), .all)]
        let users = names.sorted().map { User(name: $0, passwords: [Bytes($0.utf8)], rules: rules) }
        router.setSecurity(
            SecurityState(number: 1, users: users), formerAuthorities: [])
    }

    func logIn(_ user: String) -> TestClient {
        let client = connect()
        #expect(exchange(client, "AUTH \(user) \(user)") == ["OK"])
        return client
    }
}

@Suite struct UserShareTests {
    private let host = TestHost {
        ($0.inputBytesMax, $0.tuning.nodePendingBytesMax) = (1 << 20, 100_000)
        $0.tuning.pendingBytesMax = 150_000
    }

    init() { host.addUsers("greedy", "shop") }

    // MARK: Connections

    /// Connects to a router that allows four connections; nil if that refuses at once.
    private func connect(_ commands: String...) -> TestClient? {
        guard host.router.admitClient(from: TestClient().address, limit: 4) else { return nil }
        let client = host.connect { $0.send(commands) }
        host.run()
        host.wait(.milliseconds(10))
        return client
    }

    private func fillConnections() -> [TestClient] {
        (0..<4).compactMap { _ in connect("AUTH greedy greedy") }
    }

    @Test func aLoginReplacesTheIdlestConnectionUntilSharesAreEqual() throws {
        let greedy = fillConnections()
        #expect(host.exchange(greedy[0], "PING") == ["OK", "PONG"])
        let shop = try (0..<3).map { _ in try #require(connect("AUTH shop shop", "INCR a")) }
        #expect(shop.map { $0.takeReplies() } == [["OK", "1"], ["OK", "2"], ["OK", "-ERR"]])
        #expect(greedy.map(\.isClosed) == [false, true, true, false])
        #expect(shop.map(\.isClosed) == [false, false, true])
        #expect(host.router.clients.count == 4 && host.router.statistics.refusedClients == 1)
    }

    @Test(arguments: [["AUTH greedy greedy"], ["INCR a"], ["AUTH shop wrong", "INCR a"], []])
    func othersAreRefusedAndCloseNothing(commands: [String]) throws {
        let greedy = fillConnections()
        let late = try #require(connect())
        late.send(commands)
        host.wait(.seconds(2))
        #expect(late.takeReplies().last == "-ERR" && late.isClosed)
        #expect(!greedy.contains(where: \.isClosed) && host.store.writeCount == 0)
    }

    @Test func candidatesAreFewAndTakeAFreedConnection() throws {
        let greedy = fillConnections()
        let candidates = (0..<20).compactMap { _ in connect() }
        #expect(candidates.count == ConnectionShares.candidatesMax)
        #expect(host.exchange(greedy[0], "QUIT").last == "OK")
        #expect(candidates.prefix(2).map { host.exchange($0, "PING") } == [["PONG"], ["-ERR"]])
    }

    @Test func withoutUsersAFullRouterRefusesAtOnce() {
        host.router.setSecurity(SecurityState(number: 2), formerAuthorities: [])
        #expect((0..<9).compactMap { _ in connect("PING") }.count == 4)
    }

    // MARK: Buffers

    @Test func manySmallInputsOfOneUserDoNotDisplaceALargerOne() {
        let command = "SET a " + String(repeating: "x", count: 20_000)
        let shop = host.logIn("shop")
        shop.send(["MULTI"] + Array(repeating: command, count: 10))
        let greedy = (0..<20).map { _ in host.logIn("greedy") }
        for client in greedy { client.send(["MULTI"] + Array(repeating: command, count: 3)) }
        host.run()
        #expect(!shop.isClosed && greedy.contains(where: \.isClosed))
    }

    @Test func unreadRepliesOfOneUserDoNotStopThePipelineOfAnother() {
        let clients = ["shop", "greedy", "greedy"].map(host.logIn)
        for (client, mebibytes) in zip(clients, [2, 2, 500]) {
            (client.isReadingReplies, client.extraUnreadBytes) = (false, mebibytes << 20)
        }
        host.wait(.milliseconds(100))
        for _ in 0..<2 { for client in clients { _ = host.exchange(client, "INCR a") } }
        host.wait(.milliseconds(200))
        #expect(clients.map(\.isPaused) == [false, true, true])
    }

    @Test(arguments: [(["a"], 9), (["a", "z"], 14)])
    func pendingRequestsOfOneUserLeaveRoomForAnother(keys: [String], admitted: Int) {
        let (greedy, shop) = (host.logIn("greedy"), host.logIn("shop"))
        let value = String(repeating: "x", count: 10_000)
        host.isHolding = true
        greedy.send((0..<20).map { "HSET t \(keys[$0 % keys.count])\($0) \(value)" })
        host.run()
        #expect(host.responses.count == admitted)
        shop.send(["HSET t b \(value)"])
        host.run()
        host.isHolding = false
        #expect(host.exchange(shop) == ["1"])
        #expect(greedy.takeReplies().count { $0 == "-TRYAGAIN" } == 20 - admitted)
        #expect(host.router.core.pendingBytes == 0)
    }

    @Test func soDoThoseOnQuorumTables() {
        let fixture = QuorumFixture()
        var (router, effects) = (fixture.router, fixture.effects)
        router.tuning.pendingBytesMax = 10_000
        func write(_ number: UInt32, as user: String) -> Bool {
            Bytes("k\(number)".utf8).withUnsafeBytes { key in
                let route = Bytes("t".utf8).withUnsafeBytes {
                    fixture.map.route(tableNamed: $0, key: key)!
                }
                return router.submit(
                    .write(Bytes(repeating: 0, count: 1_000)), key: key, route: route,
                    for: Destination(client: 0, slot: number, part: 0), of: UserKey(user),
                    now: fixture.now, fixture.map, into: &effects) == nil
            }
        }
        #expect((0..<20).count { write($0, as: "greedy") } == 7)
        #expect(write(20, as: "shop"))
    }

    @Test(arguments: [(70_000, 1), (70, 1 << 20)])
    func cursorsOfOneUserDoNotEvictThoseOfAnother(count: Int, byteCount: Int) {
        var cursors = CursorTable(seed: 1)
        let (position, greedy) = (Bytes(repeating: 1, count: byteCount), UserKey("greedy"))
        let kept = cursors.remember([1], of: [2], for: UserKey("shop"))
        for _ in 0..<count { _ = cursors.remember(position, of: [2], for: greedy) }
        #expect(cursors.position(of: kept, table: [2], for: UserKey("shop")) == [1])
        #expect(cursors.position(of: kept, table: [2], for: greedy) == nil)
        #expect(cursors.position(of: kept + 1, table: [2], for: greedy) == nil)
    }
}
