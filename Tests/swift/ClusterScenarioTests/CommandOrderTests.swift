// A connection's commands take effect in order, on both engines.

import AdminAPI
import KVBase
import RESP
import ShardCore
import Testing

@Suite struct CommandOrderTests {
    @Test(arguments: EngineKind.allCases, [2, 3])
    func pipelinedCommandsOnOneKeyKeepTheirOrder(engine: EngineKind, protocolVersion: Int) throws {
        let cluster = try TestCluster(engine: engine)
        _ = try ModelTable(cluster)
        try cluster.redis("HELLO", "\(protocolVersion)")
        let script = [
            ("HGET t k", "nil"), ("HSET t k a", "1"), ("HGET t k", "a"), ("HSET t k abc", "0"),
            ("HSTRLEN t k", "3"), ("HGET t k", "abc"), ("HSETNX t k no", "0"),
            ("HMGET t k x", "[abc nil]"),
            ("HDEL t k", "1"), ("HEXISTS t k", "0"), ("HSET t k b", "1"),
            ("KV.GET t k QUORUM", "b"),
            ("HSET t k c", "0"), ("HGET t k", "c"), ("HDEL t k", "1"),
        ]
        let commands = script.map { words($0.0) }
        for _ in 0..<50 {
            let replies = try zip(commands, cluster.pipeline(commands)).map { command, reply in
                command[0] == "KV.GET" ? reply.strings.first : reply.string
            }
            try #require(replies == script.map(\.1))
        }
    }

    @Test(arguments: EngineKind.allCases)
    func readLanesKeepTheOrderDuringAMove(engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine, spares: 0, routers: 2)
        let table = try ModelTable(cluster)
        try table.fill(400, valueBytes: 8)
        // A burst of writes turns the lanes off for 250 ms.
        try cluster.run(for: .milliseconds(300))
        // Each client has its own router and its own keys.
        let clients = ClientLoops(cluster, count: 2, pauseMillisMax: 1) { client in
            var commands: [[String]] = []
            var expected: [String] = []
            for _ in 0..<200 {
                let key = key(2 * cluster.random(below: 200) + client)
                switch cluster.random(below: 24) {
                case 0:
                    commands.append(["HDEL", "t", key])
                    expected.append(table.records.removeValue(forKey: key) == nil ? "0" : "1")
                case 1, 2:
                    let value = cluster.randomValue(bytes: 8)
                    commands.append(["HSET", "t", key, value])
                    expected.append(
                        table.records.updateValue(value, forKey: key) == nil ? "1" : "0")
                default:
                    commands.append(["HGET", "t", key])
                    expected.append(table.records[key] ?? "nil")
                }
            }
            return Pipeline(commands) { #expect($0.map(\.string) == expected) }
        }
        try clients.waitForProgress(10)
        try cluster.complete(API.Split(table: "t", at: key(200)))
        try clients.waitForProgress(10)
        try clients.stop()
        #expect(try Set(cluster.shards().map(\.group)).count == 2)
        let laneReads = try cluster.nodeNames.map(cluster.laneReads).reduce(0, +)
        #expect(laneReads > 500)
        try table.verify()
    }

    @Test(arguments: [(1 << 20, 5, "HEXISTS t none"), (1, 500, "HSETNX t k 1")])
    func readsQueuedBehindAQuorumReadAllSucceed(valueBytes: Int, reads: Int, last: String) throws {
        let cluster = try TestCluster()
        let value = cluster.randomValue(bytes: valueBytes)
        try ModelTable(cluster).put(["k": value])
        // A router sends more reads at once for a client whose replies were small.
        var pipeline = Pipeline(Array(repeating: words("HGET t none"), count: 600)) { replies in
            #expect(replies.allSatisfy { $0 == .null })
        }
        let clients = ClientLoops(cluster, count: 20) { _ in pipeline }
        try clients.stop()

        let commands =
            [words("KV.GET t k QUORUM")] + Array(repeating: words("HGET t k"), count: reads) + [
                words(last)
            ]
        pipeline = Pipeline(commands) { replies in
            let correct = replies.dropFirst().count { $0.text == value }
            #expect(correct == reads)
            #expect(replies.last == .integer(0))
        }
        try cluster.whilePaused(cluster.members().followers) {
            clients.start()
            try cluster.run(for: .milliseconds(200))
            try #require(clients.successes.allSatisfy { $0 == 1 })
        }
        try clients.stop()
    }

    /// Thousands of deleted records end a page early, and the scan must continue after them.
    @Test(arguments: EngineKind.allCases, ["RANGE", "HASH"])
    func scansSkipDeletedRecords(engine: EngineKind, partitioning: String) throws {
        let cluster = try TestCluster(engine: engine)
        let table = try ModelTable(cluster, options: ["PARTITION", partitioning])
        try table.fill(9_000, valueBytes: 1)
        try table.delete((0..<8_997).filter { $0 != 4_000 }.map { key($0) })
        for protocolVersion in ["2", "3"] {
            try cluster.redis("HELLO", protocolVersion)
            for _ in 0..<2 {
                #expect(try cluster.redis("HLEN", "t") == "4")
                #expect(try cluster.reply(words("HGETALL t")).pairs == table.records)
                #expect(try scan(cluster) == table.records)
            }
            try table.put([key(17): "again"])
            #expect(try cluster.reply(words("HGETALL t")).pairs == table.records)
            try table.delete([key(17)])
        }
    }

    private func scan(_ cluster: TestCluster) throws -> Records {
        var (records, cursor) = (Records(), "0")
        try cluster.poll("the end of the scan") {
            let page = try #require(cluster.reply(["HSCAN", "t", cursor, "COUNT", "2"]).elements)
            records.merge(page[1].pairs) { $1 }
            cursor = page[0].string
            return cursor == "0"
        }
        return records
    }
}
