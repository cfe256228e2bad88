// Command order while a name changes its meaning: an inline hash becomes a table, or a table is dropped.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

/// With `isPublished` the router gets the new map at once. Otherwise a node's error reveals the change.
@Suite struct NameChangeOrderTests {
    /// Seeds vary the order of responses.
    private static let seeds = 1...UInt64(8)
    private static let script = [
        ("HSET h:1 a 1 b 2", "2"), ("HGET h:1 a", "1"), ("HINCRBY h:1 a 5", "6"),
        ("HGETALL h:1", "[a 6 b 2]"), ("HSET h:1 c 3", "1"), ("HMGET h:1 c z", "[3 nil]"),
        ("HDEL h:1 a z", "1"), ("HLEN h:1", "2"), ("HEXISTS h:1 a", "0"), ("HSETNX h:1 a 7", "1"),
        ("HKEYS h:1", "[a b c]"), ("HGET h:1 a", "7"),
    ]

    @Test(arguments: script.indices, [true, false])
    func aConversionInMidPipelineKeepsTheOrder(position: Int, isPublished: Bool) {
        for seed in Self.seeds {
            let host = TestHost.withPrograms(seed: seed)
            let client = host.connect()
            var requests = 0
            host.willApply = { [unowned host] operation in
                guard operation.code == .execute || operation.code == .query else { return }
                // Each program runs one command, and every other command is on `h:2`.
                if requests == 2 * position {
                    host.convertHash("h:1")
                    if isPublished { host.refreshMap() }
                }
                requests += 1
            }
            client.send(Self.script.enumerated().flatMap { [$1.0, "HSET h:2 \($0) \($0)"] })
            host.wait(.milliseconds(200))
            #expect(client.takeReplies() == Self.script.flatMap { [$1, "1"] }, "seed \(seed)")
            #expect(requests > 2 * position)
        }
    }

    enum Successor: CaseIterable { case nothing, leftoverClaim, inlineHash, table }

    @Test(
        arguments: Successor.allCases,
        [
            ("HMGET t a b", "[nil nil]", "[new nil]"), ("HVALS t", "[]", "[new]"),
            ("DEL t", "0", "1"),
        ])
    func aStaleRouterFindsTheSuccessorOfADroppedTable(
        successor: Successor, command: (text: String, ifAbsent: String, ifPresent: String)
    ) throws {
        let host = TestHost.withPrograms()
        let client = host.connect()
        #expect(host.exchange(client, "HSET h:1 a new", "HSET t a old") == ["1", "1"])
        let dropped = try #require(host.dropTable("t"))
        let isPresent = successor == .inlineHash || successor == .table
        if successor == .leftoverClaim { host.claim("t", for: dropped) }
        if isPresent { host.copyKey("h:1", to: "t") }
        if successor == .table { host.convertHash("t") }

        var replies = complete(command.text, host, client)
        if isPresent, replies == ["-TRYAGAIN"] { replies = complete(command.text, host, client) }
        #expect(replies == [isPresent ? command.ifPresent : command.ifAbsent])
    }

    @Test(arguments: [true, false], seeds)
    func aDeletionFailsWithoutEffectAndTheNextWriteReachesTheTable(isPublished: Bool, seed: UInt64)
        throws
    {
        let host = TestHost.withPrograms(seed: seed)
        let replies = try sendDuringConversion(["DEL h:1", "HSET h:1 b new"], host, isPublished)
        #expect(replies == ["-TRYAGAIN", "1"])
        #expect(complete("HGETALL h:1", host, host.connect()) == ["[a old b new]"])
    }

    @Test(arguments: [true, false], seeds)
    func aPutInASplitKeyspaceReachesTheTable(isPublished: Bool, seed: UInt64) throws {
        let host = TestHost.withPrograms(seed: seed)
        host.keyspaceSplit = UInt8(ascii: "x")
        host.publishMap()
        let replies = try sendDuringConversion(
            ["KV.PUT h:1 b new", "HGET h:1 b"], host, isPublished)
        #expect(replies[0].first != "-" && replies[1] == "new")
        #expect(complete("HGETALL h:1", host, host.connect()) == ["[a old b new]"])
    }

    /// The deletion is queued behind a command that waits for the table, and so drops that table.
    @Test(arguments: [true, false], seeds)
    func nothingOvertakesADeletion(isPublished: Bool, seed: UInt64) throws {
        let replies = try sendDuringConversion(
            ["HGET h:1 a", "DEL h:1", "EXISTS h:1", "SET h:1 s"],
            TestHost.withPrograms(seed: seed), isPublished)
        #expect(replies == ["old", "1", "0", "OK"])
    }

    @Test(arguments: [true, false], seeds)
    func aTransactionDoesNotDropTheNewTable(isPublished: Bool, seed: UInt64) throws {
        let host = TestHost.withPrograms(seed: seed)
        let exec = try sendDuringConversion(
            ["MULTI", "DEL h:1", "SET h:1 s", "EXEC"], host, isPublished)[3]
        #expect(exec.first == "-" || !isPublished && exec.hasPrefix("[-TRYAGAIN"))
        #expect(complete("HGETALL h:1", host, host.connect()) == ["[a old]"])
    }

    private func complete(_ command: String, _ host: TestHost, _ client: TestClient) -> [String] {
        client.send([command])
        host.wait(.milliseconds(500))
        return client.takeReplies()
    }

    /// Sends the commands while the table for `h:1` is still being created.
    private func sendDuringConversion(_ commands: [String], _ host: TestHost, _ isPublished: Bool)
        throws -> [String]
    {
        let client = host.connect()
        #expect(host.exchange(client, "HSET h:1 a old") == ["1"])
        host.creatingTable = "h:1"
        host.convertHash("h:1")
        if isPublished {
            host.publishMap()
            #expect(complete("OBJECT ENCODING h:1", host, client) == ["hashtable"])
        }
        host.dropDelay = .milliseconds(50)
        // Each command polls for the table on its own schedule, so the delays decide which one finds it first.
        let step = Nanoseconds.milliseconds(1)
        for command in commands {
            client.send([command])
            host.wait(.milliseconds(1 + host.generator.below(10)), step: step)
        }
        host.wait(.milliseconds(50 + host.generator.below(20)), step: step)
        host.creatingTable = nil
        host.publishMap()
        host.wait(.milliseconds(500), step: step)
        let replies = client.takeReplies()
        try #require(replies.count == commands.count)
        return replies
    }
}
