// How the router sends commands on a hash that is not a table.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct HashPathTests {
    /// A host whose hashes cannot get pages. Keys below "x" are in the first shard.
    private func splitHost() -> TestHost {
        let host = TestHost.withPrograms()
        host.keyspaceSplit = UInt8(ascii: "x")
        host.publishMap()
        return host
    }

    @Test(arguments: [
        (["HSET h:1 f v"], OperationCode.execute), (["HDEL h:1 f"], .execute),
        (["HGET h:1 f"], .query), (["HGETALL h:1"], .query),
        (["MULTI", "HINCRBY h:1 n 1", "HGET h:2 f", "EXEC"], .execute),
        (["KV.GET h:1 f"], .query), (["KV.LIST h:1"], .query),
    ])
    func aSplitKeyspaceUsesPrograms(commands: [String], code: OperationCode) {
        let host = splitHost()
        var codes: [OperationCode] = []
        host.willApply = { codes.append($0.code) }
        host.connect().send(commands)
        host.run()
        #expect(codes == [code])
    }

    @Test(
        arguments: [
            "HSET h:1 b LARGE", "HSET h:1 b LARGE c LARGE", "KV.PUT h:1 b LARGE",
            "KV.PUT h:1 b LARGELARGE",
        ], [false, true])
    func aWriteBeyondTheRecordFailsAndCreatesNoTable(write: String, isTransaction: Bool) {
        let (host, value) = (splitHost(), String(repeating: "v", count: Limits.valueBytesMax / 2))
        let (client, write) = (host.connect(), write.replacing("LARGE", with: value))
        #expect(host.exchange(client, "HSET h:1 a \(value)") == ["1"])
        client.send(isTransaction ? ["MULTI", write, "EXEC"] : [write])
        host.wait(.seconds(2), step: .milliseconds(100))
        #expect(client.takeReplies().last == (isTransaction ? "[-TOOLARGE]" : "-TOOLARGE"))
        #expect(host.exchange(client, "HKEYS h:1") == ["[a]"] && host.tableRequests.isEmpty)
    }

    @Test func aPutWithoutPagesChecksItsConditionAndReturnsTheSequencer() {
        let host = splitHost()
        let client = host.connect()
        let replies = host.exchange(
            client, "KV.PUT h:1 a 1 IF ABSENT", "KV.PUT h:1 a 2 IF ABSENT", "KV.GET h:1 a")
        #expect(replies.dropFirst() == ["-CONDITION", "[1 \(replies[0])]"])
    }

    @Test func aKeyThatChangesItsShardWaitsForItsEarlierProgram() {
        let host = TestHost()
        var programCount = 0
        host.willApply = { if $0.code == .execute { programCount += 1 } }
        host.isHolding = true
        let client = host.connect()
        func send(_ command: String, splitAt key: Unicode.Scalar?) {
            if let key { host.keyspaceSplit = UInt8(ascii: key) }
            host.publishMap()
            client.send([command])
            host.run()
        }
        send("HINCRBY g:1 n 1", splitAt: "m")
        send("HINCRBY g:1 n 1", splitAt: "c")
        #expect(programCount == 1)
        host.isHolding = false
        host.run()
        #expect(programCount == 2)

        // While the map stays the same, the shards do not wait for each other.
        host.isHolding = true
        send("HINCRBY a:1 n 1", splitAt: nil)
        send("HINCRBY g:1 n 1", splitAt: nil)
        #expect(programCount == 4)
    }

    @Test func aDatabaseWithoutATableHasNoHashes() {
        let host = TestHost()
        let client = host.connect()
        let replies = host.exchange(client, "SELECT 3", "HEXISTS h f", "HLEN h", "HDEL h f")
        #expect(replies == ["OK", "0", "0", "0"])
    }

    @Test func aQueuedScanOfAHashThatBecameATableAbortsItsTransaction() {
        let host = TestHost()
        let client = host.connect()
        #expect(host.exchange(client, "MULTI", "HSET t a 1", "HLEN h:1").last == "QUEUED")
        host.claim("h:1")
        host.publishMap()
        #expect(host.exchange(client, "EXEC", "HLEN t") == ["-TRYAGAIN", "0"])
    }

    @Test func aTransactionWithKVCommandsThatSpansGroupsIsReported() {
        let host = TestHost()
        _ = host.exchange(host.connect(), "MULTI", "KV.GET h:1 f", "HSET t z 1", "EXEC")
        host.run()
        #expect(host.linkReports.flatMap { $0 }.map(\.isRefused) == [true])
    }

    @Test func plainCommandsCreateNoExecutor() throws {
        let host = TestHost()
        let client = host.connect()
        _ = host.exchange(client, "PING", "SET k v", "GET k", "HSET t f v", "CLIENT LIST")
        let existing = try #require(client.session).executors.existing
        #expect(existing.programs == nil && existing.evaluator == nil && existing.pubSub == nil)
    }
}
