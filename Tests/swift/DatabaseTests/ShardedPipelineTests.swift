// Pipelines and multi-key commands across the shards of a sharded database.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct ShardedPipelineTests {
    /// Database 3 has four shards in several groups. The tags `b`, `c`, `d` and `a` are in one each.
    private func start() throws -> (SimulatedCluster, RedisConnection) {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        try cluster.declareSharded(3)
        try cluster.waitUntilSettled()
        try #require(Set(cluster.shards(of: 3).map(\.group)).count > 1)
        let client = cluster.connect()
        try cluster.expect("SELECT 3, DBSIZE", "OK 0", on: client)
        return (cluster, client)
    }

    @Test func aPipelineNeedsOneProgramForEachShard() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        func sent() throws -> Double {
            try cluster.run(for: .seconds(1))
            try cluster.say("PING")
            return try #require(cluster.routers[0].metric("kvrouter_operations_total"))
        }
        let before = try sent()
        let script = (0..<10).map { _ in "RPUSH a x, RPUSH b x, INCR c, LLEN d" }.joined(
            separator: ",")
        let replies = (1...10).map { "\($0) \($0) \($0) 0" }.joined(separator: " ")
        try cluster.expect(script, replies, on: client)
        #expect(try sent() - before < 12)
    }

    @Test func barriersFollowTheCommandsOfAllShards() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
        let pipeline =
            commands("RPUSH a x, RPUSH b x") + [["SCRIPT", "LOAD", "return 1"]]
            + commands(
                "EVALSHA \(digest) 1 c, RPUSH d x, SCRIPT FLUSH, EVALSHA \(digest) 1 c, RPUSH a y, RPUSH b y,"
                    + " BLPOP b 0, RPUSH a z, RPUSH c x, MULTI, LLEN c, EXEC, LPOP d, LLEN a, DBSIZE,"
                    + " LPOP c, LLEN b, SELECT 0, EXISTS a")
        #expect(
            try cluster.pipeline(pipeline, on: client).map(\.brief).joined(separator: " ")
                == "1 1 \(digest) 1 1 OK NOSCRIPT 2 2 [b x] 3 1 OK QUEUED [1] x 3 3 x 1 OK 0")
    }

    @Test(arguments: [
        ("redis.call('Publish', 'news', ARGV[1])", "-"),
        ("redis.call(ARGV[2], 'news', ARGV[1])", "publish"),
    ])
    func theMessagesOfScriptsKeepTheirOrder(script: String, argument: String) throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        let subscriber = cluster.connect()
        try cluster.say("SUBSCRIBE news", on: subscriber)
        let keys = ["a", "b", "a", "c", "b", "a"]
        let calls = keys.indices.map { ["EVAL", script, "1", keys[$0], "\($0)", argument] }
        _ = try cluster.pipeline(calls, on: client)
        try cluster.run(for: .seconds(1))
        // The messages precede the replies to these commands, and are taken for them.
        let messages = try cluster.pipeline(keys.map { _ in ["PING"] }, on: subscriber)
        #expect(messages.map(\.brief) == keys.indices.map { "[message news \($0)]" })
    }

    @Test func eachKeyKeepsItsOrderThroughMergesSplitsAndFailovers() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        var count = 0
        func pushWhile(_ isBusy: () -> Bool) throws {
            repeat {
                let rounds = count + 1...count + 3
                let script = rounds.flatMap { round in
                    ["a", "b", "c", "d"].map { "RPUSH \($0) \(round), INCR n{\($0)}" }
                }
                let replies = rounds.flatMap { repeatElement("\($0)", count: 8) }
                try cluster.expect(
                    script.joined(separator: ","), replies.joined(separator: " "), on: client)
                count += 3
                try cluster.run(for: .milliseconds(10))
            } while isBusy() && count < 3_000
        }
        func isOperating() -> Bool { cluster.operations.contains { !$0.isFinished } }
        try pushWhile { false }
        let first = try #require(cluster.shards(of: 3).first { $0.range.start.isEmpty })
        try cluster.admin(API.Merge(shard: first.id.rawValue))
        try pushWhile(isOperating)
        #expect(cluster.shards(of: 3).count == 3)
        try cluster.admin(API.Split(table: "_db3", at: "hash:1", to: "new"))
        try pushWhile(isOperating)
        #expect(cluster.shards(of: 3).count == 4)
        try #require(cluster.leader(of: cluster.shards(of: 3)[0].group)).restart()
        try pushWhile { false }
    }

    @Test func multiKeyCommandsSpanSlots() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        try cluster.fillList("list", database: 3)
        try cluster.say(
            "SADD set{a} m, HSET hash{b} f v, ZADD zset 1 m, XADD stream{a} * f v", on: client)
        try cluster.expect(
            "MSET a 1 b 2 x{a} 3 c 4 a 5 x{b} 6, MGET x{b} a list b none x{a} c a, INCR a, MGET a b",
            "OK [6 5 nil 2 nil 3 4 5] 6 [6 2]", on: client)
        let others = "list set{a} hash{b} zset stream{a}"
        try cluster.expect(
            "EXISTS \(others) a a none, TOUCH \(others), UNLINK \(others) list, DEL a b c x{a} x{b} d, DBSIZE",
            "7 5 5 5 0", on: client)
    }

    @Test func theKeysOfASlotChangeTogether() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        let reader = cluster.connect(router: 1)
        try cluster.say("SELECT 3", on: reader)
        try cluster.admin(API.Move(shard: cluster.shards(of: 3)[0].id.rawValue, to: "new"))
        let keys = ["x", "y"].flatMap { name in ["a", "b", "c", "d"].map { "\(name){\($0)}" } }
        var round = 0
        while cluster.operations.last?.isFinished == false, round < 1_000 {
            round += 1
            var written: [String]?
            client.send([["MSET"] + keys.flatMap { [$0, "\(round)"] }]) {
                written = $0?.map(\.brief)
            }
            repeat {
                let values = try #require(
                    try cluster.pipeline([["MGET"] + keys], on: reader)[0].elements)
                #expect(values[..<4].map(\.brief) == values[4...].map(\.brief))
            } while written == nil
            #expect(written == ["OK"])
            try cluster.run(for: .milliseconds(10))
        }
        #expect(round > 1)
    }

    @Test func aSlotAboveTheLimitsOfATransactionRunsKeyByKey() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        let value = String(repeating: "x", count: 1_000_000)
        let keys = (0..<10).map { "\($0){b}" } + ["a", "x{a}", "c"]
        let replies = try cluster.pipeline(
            [["MSET"] + keys.flatMap { [$0, value] }, ["MGET"] + keys + ["0{b}"], ["DEL"] + keys],
            on: client)
        #expect(replies[0].brief == "OK" && replies[2].brief == "13")
        #expect(
            replies[1].elements?.map { $0.bytes?.count } == Array(repeating: value.count, count: 14)
        )
    }

    @Test func theOtherSlotsAreWrittenIfOneFails() throws {
        let (cluster, client) = try start()
        defer { cluster.shutDown() }
        let lost = try #require(cluster.shards(of: 3).first { $0.range.start.isEmpty })
        let leader = try #require(cluster.leader(of: lost.group))
        try #require(cluster.shards(of: 3).contains { cluster.leader(of: $0.group) !== leader })
        cluster.block(from: cluster.routers[0], to: leader)
        let tags = ["a", "b", "c", "d"]
        try cluster.expect(
            "MSET" + tags.map { " x{\($0)} 1 y{\($0)} 1" }.joined(), "UNKNOWN", on: client)
        let counts = try tags.map {
            try cluster.say("SELECT 3, EXISTS x{\($0)} y{\($0)}", router: 1)
        }
        #expect(Set(counts) == ["OK 0", "OK 2"])
    }

    @Test func everyKeyNeedsItsPermissionAndCountsAgainstQuotas() throws {
        let (cluster, _) = try start()
        defer { cluster.shutDown() }
        try cluster.admin(API.ChangeUser(name: "default", isNew: true, rules: [["k*", "all"]]))
        try cluster.admin(API.SetQuota(kind: "user", name: "default", requests: "100"))
        try cluster.run(for: .seconds(3))
        try cluster.expect("SELECT 3, MSET k1 1 other 2, EXISTS k1", "OK NOPERM 0")
        let keys = (0..<1_000).map { "k\($0){\($0 % 10)}" }.joined(separator: " ")
        try cluster.expect("SELECT 3, EXISTS \(keys)", "OK 0")
        try cluster.expect("SELECT 3, GET k1", "OK TRYAGAIN")
    }
}
