// The key counts and command statistics of INFO.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

@Suite struct InfoTests {
    private var host = TestHost()

    private func fields(_ reply: String?) -> [String: String] {
        var fields: [String: String] = [:]
        for line in (reply ?? "").split(whereSeparator: \.isNewline) {
            let parts = line.split(separator: ":", maxSplits: 1)
            if parts.count == 2 { fields[String(parts[0])] = String(parts[1]) }
        }
        return fields
    }

    private func keys(in reply: String?) -> Int? {
        fields(reply)["db0"].flatMap { Int($0.dropFirst("keys=".count).prefix { $0 != "," }) }
    }

    /// Calls, rejected calls and failed calls of each of the commands.
    private func calls(_ names: String...) -> [[Int]?] {
        let lines = fields(host.exchange(host.connect(), "INFO commandstats").last)
        return names.map { name in
            guard let line = lines["cmdstat_\(name)"] else { return nil }
            let values = line.split(separator: ",").map { Int($0.split(separator: "=")[1]) ?? -1 }
            return [values[0], values[3], values[4]]
        }
    }

    private func connectWithThreeKeys() -> TestClient {
        let client = host.connect()
        #expect(host.exchange(client, "MSET a 1 b 2 c 3") == ["OK"])
        return client
    }

    // MARK: Keyspace

    @Test func keysAreCountedOnDemand() {
        let client = connectWithThreeKeys()
        let replies = host.exchange(client, "INFO", "DBSIZE", "DEL a")
        #expect(fields(replies[0])["db0"] == "keys=3,expires=0,avg_ttl=0")
        #expect(replies.dropFirst() == ["3", "1"])
        #expect(keys(in: host.exchange(client, "INFO keyspace").last) == 2)
    }

    @Test func otherSectionsAskNoNode() {
        #expect(host.exchange(host.connect(), "INFO server commandstats").count == 1)
        #expect(host.sentFrames.isEmpty)
    }

    @Test func silentNodesDelayOneReplyBriefly() {
        let client = connectWithThreeKeys()
        _ = host.exchange(client, "INFO", "SET d 4")
        host.isHolding = true
        #expect(host.exchange(client, "INFO", "PING").isEmpty)
        host.wait(KeyCounter.waitMax)
        let replies = client.takeReplies()
        #expect(keys(in: replies.first) == 3 && replies.last == "PONG")
        for _ in 0..<8 {
            #expect(keys(in: host.exchange(client, "INFO").last) == 3)
            host.wait(.seconds(1))
        }
        host.isHolding = false
        host.wait(.seconds(60), step: .seconds(1))
        _ = host.exchange(client, "INFO")
        #expect(keys(in: host.exchange(client, "INFO").last) == 4)
    }

    @Test func clientsShareACountAndSlowCountsPause() {
        let (first, second, leaving) = (connectWithThreeKeys(), host.connect(), host.connect())
        var countRequests = 0
        host.willApply = { if $0.code == .list { countRequests += 1 } }
        host.isHolding = true
        for client in [leaving, first, second] { client.send(["INFO"]) }
        host.wait(.milliseconds(200))
        leaving.close()
        host.isHolding = false
        host.run()
        #expect([first, second].map { keys(in: $0.takeReplies().last) } == [3, 3])
        _ = host.exchange(first, "SET d 4")
        #expect(keys(in: host.exchange(first, "INFO").last) == 3 && countRequests == 1)
        host.wait(.seconds(2))
        #expect(keys(in: host.exchange(first, "INFO").last) == 4 && countRequests == 2)
    }

    @Test func aCountSurvivesAStaleMapAndKeepsItsResultAfterAnError() {
        let client = connectWithThreeKeys()
        host.nodeErrors = [.staleEpoch]
        client.send(["INFO"])
        host.wait(.seconds(1))
        #expect(keys(in: host.exchange(client, "INFO").last) == 3)
        host.nodeErrors = [.storageFailed]
        client.send(["INFO"])
        host.wait(KeyCounter.waitMax)
        #expect(keys(in: client.takeReplies().last) == 3)
    }

    @Test func aTransactionGetsTheLastCount() {
        let client = connectWithThreeKeys()
        _ = host.exchange(client, "INFO")
        let replies = host.exchange(client, "MULTI", "SET d 4", "INFO keyspace", "EXEC")
        #expect(replies.count == 4 && keys(in: replies.last) == 3)
    }

    @Test(
        arguments: [("a*", nil, nil), ("*", nil, 3), ("a*", .viewer, 3)]
            as [(String, OperatorRole?, Int?)])
    func countsNeedAllKeysOrARole(pattern: String, role: OperatorRole?, expected: Int?) {
        _ = host.exchange(connectWithThreeKeys(), "INFO")
        let user = User(
            name: "app", passwords: [Bytes("one".utf8)], role: role,
            rules: [AccessRule(GlobPattern(Bytes(pattern.utf8)), .read)])
        host.router.setSecurity(
            SecurityState(number: 1, mode: .accept, users: [user]), formerAuthorities: [])
        let replies = host.exchange(host.connect(), "AUTH app one", "INFO")
        #expect(replies.first == "OK" && keys(in: replies.last) == expected)
    }

    // MARK: Commands

    @Test mutating func eachCommandHasItsOwnLine() {
        host = TestHost.withPrograms()
        _ = host.exchange(
            host.connect(), "PING", "SET a x", "PING", "GET a", "GET", "INCR a", "GETEX a",
            "NONSENSE",
            "SET a x EX never", "CLIENT ID", "MEMORY USAGE a", "SUBSCRIBE news", "GET a")
        #expect(
            calls("ping", "set", "get", "incr") == [[2, 0, 0], [2, 0, 1], [1, 2, 0], [1, 0, 1]])
        #expect(
            calls("getex", "client|id", "memory|usage", "subscribe").allSatisfy { $0 == [1, 0, 0] })
        #expect(calls("nonsense", "del", "") == [nil, nil, nil])
    }

    @Test func aCallIsNotCountedAgainUnderItsRequestType() {
        _ = host.exchange(host.connect(), "HSET t a 1", "HGET t a")
        #expect(calls("put", "get", "hget") == [nil, nil, [1, 0, 0]])
    }

    @Test mutating func aCommandThatRunsAgainCountsOnce() {
        host = TestHost.withPrograms()
        let client = host.connect()
        // The router finds these tables only when a node reports them.
        for name in ["fresh", "newer"] { host.claim(name) }
        client.send(["HSET fresh a 1", "HLEN fresh", "HLEN missing"])
        host.wait(.milliseconds(100))
        let replies = host.exchange(client, "MULTI", "ECHO x", "HSET newer a 1", "EXEC")
        #expect(replies.last == "[x 1]")
        #expect(calls("hset", "hlen") == [[2, 0, 0], [2, 0, 0]])
        #expect(calls("multi", "echo", "exec").allSatisfy { $0 == [1, 0, 0] })
    }

    @Test func commandsOfAnAbortedTransactionAreNoCalls() {
        let client = host.connect()
        _ = host.exchange(client, "WATCH a", "SET a 1", "MULTI", "ECHO x", "INCR a", "EXEC")
        _ = host.exchange(client, "MULTI", "INCR", "EXEC")
        #expect(calls("echo", "incr", "exec") == [nil, [0, 1, 0], [2, 0, 1]])
    }

    private var errors: [String: String] {
        fields(host.exchange(host.connect(), "INFO errorstats").last)
    }

    @Test mutating func errorsCountOnceUnderTheirFirstWord() {
        host = TestHost.withPrograms()
        #expect(errors.isEmpty)
        let user = User(
            name: "app", passwords: [Bytes("one".utf8)], role: nil,
            rules: [AccessRule(GlobPattern(Bytes("a*".utf8)), .read)])
        host.router.setSecurity(
            SecurityState(number: 1, mode: .accept, users: [user]), formerAuthorities: [])
        _ = host.exchange(host.connect(), "AUTH app one", "GET b", "AUTH app two")
        #expect(errors["errorstat_NOPERM"] == "count=1" && errors["errorstat_ERR"] == "count=0")
        let client = host.connect()
        _ = host.exchange(
            client, "SET a x", "HGET a f", "EVALSHA nonsense 0", "MULTI", "GET", "EXEC")
        _ = host.exchange(
            client, "WATCH a", "SET a 1", "MULTI", "SET a x EX never", "INCR a", "EXEC")
        _ = host.exchange(client, "MULTI", "SET a x EX never", "HSET newer a 1", "EXEC")
        #expect(
            errors.map { "\($0.key.dropFirst("errorstat_".count)) \($0.value.dropFirst(6))" }
                .sorted() == [
                    "CONDITION 1", "ERR 2", "EXECABORT 1", "NOPERM 1", "NOSCRIPT 1", "WRONGPASS 1",
                    "WRONGTYPE 1",
                ])
        #expect(fields(host.exchange(client, "INFO stats").last)["total_error_replies"] == "8")
    }

    @Test func scriptsCannotAddWordsWithoutLimit() {
        var statistics = ErrorStatistics()
        let odd = ["a:b c", " x", String(repeating: "A", count: 33)]
        for line in odd + (0..<1_000).map({ "E\($0) text" }) + ["NOPERM no"] {
            statistics.record(ErrorStatistics.word(of: Bytes("\(line)\r\n".utf8)[...]))
        }
        let totals = statistics.totals
        #expect(
            totals.count <= ErrorStatistics.wordsMax && totals.map(\.count).reduce(0, +) == 1_004)
        #expect(totals.filter { !$0.word.hasPrefix("E") }.map(\.word) == ["NOPERM"])
    }

    @Test func timeRunsUntilTheReply() {
        let client = host.connect()
        host.isHolding = true
        _ = host.exchange(client, "GET a", "GET b")
        host.wait(.milliseconds(30))
        host.isHolding = false
        host.run()
        #expect(
            fields(host.exchange(client, "INFO all").last)["cmdstat_get"]
                == "calls=2,usec=60000,usec_per_call=30000.00,rejected_calls=0,failed_calls=0")
    }

    @Test(arguments: [(1_023, "1023B"), (1_024, "1.00K"), (1_572_864, "1.50M"), (3 << 30, "3.00G")])
    func memoryHasTheUnitsOfRedis(byteCount: Int, text: String) {
        host.processUsage.residentBytes = byteCount
        #expect(
            fields(host.exchange(host.connect(), "INFO memory").last)["used_memory_human"] == text)
    }
}
