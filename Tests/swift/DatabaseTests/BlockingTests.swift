import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct BlockingTests {
    @Test func commandInfoMarksBlockingCommands() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let reply = try cluster.pipeline(
            commands("COMMAND INFO blpop lpop xread"), on: cluster.connect())
        #expect(
            reply[0].elements?.map { $0.elements?[2].brief } == [
                "[write blocking]", "[write]", "[readonly blocking movablekeys]",
            ])
    }

    private final class Blocked {
        let client: RedisConnection
        var reply: String?

        init(_ script: String, _ cluster: SimulatedCluster, router: Int = 0) throws {
            client = cluster.connect(router: router)
            client.send(commands(script)) { self.reply = $0?.map(\.brief).joined(separator: " ") }
            try cluster.run(for: .milliseconds(100))
        }
    }

    @Test func aPushWakesTheLongestBlockedClients() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        try cluster.say("SET other v")
        let clients = try (0..<3).map {
            try Blocked("BLPOP none q 0, PING", cluster, router: $0 % 2)
        }
        try cluster.run(for: .milliseconds(6_500))
        #expect(try cluster.say("INFO clients").contains("blocked_clients:2"))
        try cluster.say("RPUSH q a b")
        try cluster.run(for: .milliseconds(100))
        #expect(clients.map(\.reply) == ["[q a] PONG", "[q b] PONG", nil])
    }

    @Test func aStringWakesNobody() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET other v")
        let blocked = try Blocked("BLPOP q 0", cluster)
        try cluster.say("MULTI, RPUSH q a, DEL q, SET q v, EXEC")
        try cluster.run(for: .milliseconds(100))
        try cluster.say("DEL q, RPUSH q b")
        try cluster.run(for: .milliseconds(100))
        #expect(blocked.reply == "[q b]")
    }

    @Test func aTimeoutComesOnTime() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET other v")
        let blocked = try Blocked("BZPOPMIN z 1.5", cluster)
        try cluster.run(for: .milliseconds(1_350))
        #expect(blocked.reply == nil)
        try cluster.run(for: .milliseconds(150))
        #expect(blocked.reply == "nil")
    }

    @Test(arguments: ["BLPOP q 0", "BLPOP q 0, PING"])
    func aClientThatHasLeftTakesNothing(script: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET other v")
        try Blocked(script, cluster).client.close()
        let second = try Blocked("BLPOP q 0", cluster)
        try cluster.say("RPUSH q a b")
        try cluster.run(for: .seconds(2))
        #expect(second.reply == "[q a]")
        try cluster.expect("LRANGE q 0 -1", "[b]")
    }

    @Test func commandsBehindABlockedOneKeepTheirOrder() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let blocked = try Blocked("BLPOP q 0, SET n 1", cluster)
        var later: [String] = []
        for _ in 0..<2 {
            blocked.client.send(commands("INCR n")) { later += $0?.map(\.brief) ?? [] }
            try cluster.run(for: .milliseconds(50))
        }
        try cluster.say("RPUSH q a")
        try cluster.run(for: .milliseconds(100))
        #expect(blocked.reply == "[q a] OK" && later == ["2", "3"])
    }

    @Test func aReaderGetsOnlyNewEntries() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("XADD s 1-1 f old")
        let readers = try (0..<2).map { _ in try Blocked("XREAD BLOCK 0 STREAMS s $", cluster) }
        try cluster.say("XADD s 2-1 f new")
        try cluster.run(for: .milliseconds(100))
        #expect(readers.allSatisfy { $0.reply == "[[s [[2-1 [f new]]]]]" })
    }

    /// Each `$` grows into an ID of 41 bytes, in a result that replicas must accept.
    @Test func aReadThatOutgrowsTheLogIsRefused() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let key = String(repeating: "s", count: 100)
        try cluster.say("XADD \(key) \(UInt64.max)-\(UInt64.max - 1) f v")
        let streams = [key, "$"].flatMap { repeatElement($0, count: 65_000) }
        let command = ["XREAD", "BLOCK", "10", "STREAMS"] + streams
        #expect(try cluster.pipeline([command], on: cluster.connect())[0].brief == "TOOLARGE")
        try cluster.expect("XLEN \(key)", "1")
    }

    @Test func aClientStaysBlockedThroughAFailoverAndAMove() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(nodes: 4))
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, SET other v")
        let blocked = try Blocked("SELECT 1, BLMOVE q done LEFT RIGHT 0", cluster)
        cluster.leader(of: cluster.shards(of: 1)[0].group)!.restart()
        try cluster.waitUntilSettled()
        try cluster.admin(API.Move(shard: cluster.shards(of: 1)[0].id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        #expect(blocked.reply == nil)
        try cluster.say("SELECT 1, RPUSH q a")
        try cluster.run(for: .milliseconds(100))
        #expect(blocked.reply == "OK a")
    }
}
