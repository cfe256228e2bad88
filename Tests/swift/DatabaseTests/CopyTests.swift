// COPY of collections with pages to another database.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct CopyTests {
    private func words(_ count: Int, _ word: (Int) -> String) -> String {
        (0..<count).map(word).joined(separator: " ")
    }

    private func fillHash(_ count: Int, bytes: Int = 100) -> String {
        "HSET h:1 " + words(count) { "f\($0) " + String(repeating: "v", count: bytes) }
    }

    /// Database 2 is sharded.
    @Test(arguments: [(0, 1), (1, 0), (1, 2), (2, 0)])
    func everyTypeArrivesWholeAndApart(source: Int, target: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let types = [
            ("RPUSH {a}l " + words(900) { "e\($0)" }, "LRANGE KEY 0 -1", "LPOP KEY"),
            ("SADD {a}s " + words(900) { "e\($0)" }, "SORT KEY ALPHA", "SREM KEY e7"),
            ("ZADD {a}z " + words(900) { "\($0) e\($0)" }, "ZRANGE KEY 0 -1", "ZPOPMIN KEY"),
            ("XADD {a}x 1-1 " + words(900) { "f e\($0)" }, "XRANGE KEY - +", "XDEL KEY 1-1"),
            (fillHash(900).replacing("h:1", with: "{a}:h"), "HMGET KEY f0 f899", "HDEL KEY f0"),
        ]
        for (fill, read, change) in types {
            let key = String(fill.split(separator: " ")[1])
            let (read, change) = (
                read.replacing("KEY", with: key), change.replacing("KEY", with: key)
            )
            try cluster.say("SELECT \(source), \(fill), EXPIRE \(key) 1000")
            let expected = try cluster.say("SELECT \(source), \(read)")
            let copy = "COPY \(key) \(key) DB \(target)"
            try cluster.expect("SELECT \(source), \(copy), \(copy)", "OK 1 0")
            try cluster.say("SELECT \(target), \(change)")
            try cluster.expect("SELECT \(source), \(read)", expected)
            try cluster.expect("SELECT \(source), \(copy) REPLACE, DEL \(key)", "OK 1 1")
            // The sweep deletes the pages of the source and of the first copy.
            try cluster.run(for: .seconds(3))
            try cluster.expect("SELECT \(target), \(read)", expected)
            try cluster.expect("SELECT \(target), PERSIST \(key)", "OK 1")
        }
    }

    /// 100 fields have pages in database 1, and are inline in database 0.
    @Test(arguments: [100, 900]) func aHashTakesTheFormOfDatabaseZero(count: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(
            """
            SELECT 1, \(fillHash(count)), HEXPIREAT h:1 4000000000 FIELDS 1 f1, \
            EXPIREAT h:1 5000000000, COPY h:1 h:1 DB 0, SELECT 0, HLEN h:1, EXPIRETIME h:1, \
            HEXPIRETIME h:1 FIELDS 2 f1 f2, OBJECT ENCODING h:1
            """,
            "OK \(count) [1] 1 1 OK \(count) 5000000000 [4000000000 -1] "
                + (count == 100 ? "listpack" : "hashtable"))
        guard count == 900 else { return }
        let client = cluster.connect()
        let read = try cluster.pipeline(commands("KV.GET h:1 f2, HSET h:1 f3 x"), on: client)
        let sequencer = try #require(read[0].elements?.last?.brief)
        try cluster.expect("KV.DEL h:1 f2 IF \(sequencer)", "1")
    }

    @Test func aSplitDatabaseTakesOnlyAnInlineHash() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET a 1, KV.CREATE t, HSET t f v, SELECT 1, \(fillHash(900))")
        try cluster.fillList("l", database: 1)
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        try cluster.expect(
            """
            SELECT 1, COPY l l DB 0, COPY h:1 t DB 0 REPLACE, COPY h:1 h:1 DB 0, SELECT 0, EXISTS l, \
            HLEN h:1, HGET t f
            """, "OK TOOLARGE WRONGTYPE 1 OK 0 900 v")
    }

    /// Each key is copied into the database that splits, and from there into a third.
    @Test(arguments: 1...UInt64(3)) func copiesContinueDuringASplit(seed: UInt64) throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(seed: seed, smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.admin(API.CreateTable(name: "_db2", partitioning: "SLOT", virtualRanges: 2))
        // A shard can be split only between virtual ranges.
        try cluster.admin(API.Merge(shard: cluster.shards(of: 2)[0].id.rawValue))
        try cluster.waitUntilSettled()
        try cluster.fillList("l", count: 60, database: 1)
        var keys: [String] = []
        func copy() throws {
            let key = "k\(keys.count)"
            keys.append(key)
            try cluster.expect(
                "SELECT 1, COPY l \(key) DB 2, SELECT 2, COPY \(key) \(key) DB 3", "OK 1 OK 1")
        }
        for _ in 0..<20 { try copy() }
        try cluster.admin(API.Split(table: "_db2", at: "hash:1", to: "new"))
        var copiesInMove = 0
        while cluster.operations.last?.isFinished == false, keys.count < 500 {
            if cluster.operations.last?.step == .copying { copiesInMove += 1 }
            try copy()
        }
        try cluster.waitUntilSettled()
        #expect(copiesInMove > 0 && Set(cluster.shards(of: 2).map(\.group)).count == 2)
        // The sweep would have deleted pages that lie apart from their key.
        try cluster.run(for: .seconds(3))
        let expected = try cluster.say("SELECT 1, LRANGE l 0 -1")
        for key in keys {
            for database in 2...3 {
                try cluster.expect("SELECT \(database), LRANGE \(key) 0 -1", expected)
            }
        }
    }

    @Test func aCopyAboveTheLimitsKeepsTheDestination() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let element = String(repeating: "x", count: 900_000)
        try cluster.say("SET h:1 old, SELECT 1, RPUSH l " + words(6) { _ in element })
        try cluster.say(
            "SELECT 1, \(fillHash(20_001, bytes: 1))")
        try cluster.expect(
            """
            SELECT 1, COPY l l DB 2, RPUSH l \(element), COPY l l DB 2 REPLACE, \
            COPY h:1 h:1 DB 0 REPLACE, COPY h:1 h:1 DB 2, SELECT 2, LLEN l, HLEN h:1, SELECT 0, GET h:1
            """, "OK 1 7 TOOLARGE TOOLARGE 1 OK 6 20001 OK old")
    }

    @Test func aCopyAboveTheLimitsFailsItsTransactionOrScript() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let push = "RPUSH l " + words(4) { _ in String(repeating: "x", count: 900_000) }
        try cluster.expect("\(push), \(push)", "4 8")
        try cluster.configure("program.memory", "8MiB")
        try cluster.expect("MULTI, COPY l m, DEL l, EXEC", "OK QUEUED QUEUED TOOLARGE")
        #expect(try cluster.eval("redis.pcall('copy', 'l', 'm') redis.call('del', 'l')").isError)
        try cluster.expect("LLEN l", "8")
    }

    @Test func theSelectedDatabaseMayBeNamed() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("l", database: 1)
        try cluster.expect(
            "SELECT 1, RPUSH s a, COPY s t DB 1, COPY l m DB 1, COPY l l DB 1, LLEN t, LLEN m",
            "OK 1 1 1 ERR 1 300")
    }

    @Test func aRouterLooksUpATableThatItDoesNotKnow() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        try cluster.say("SET a 1")
        try cluster.fillList("l", database: 1)
        let controller = try #require(cluster.activeController)
        cluster.block(from: controller, to: cluster.routers[0])
        try cluster.expect("KV.CREATE t, HSET t f v", "OK 1", router: 1)
        cluster.world.schedule(after: .milliseconds(100)) { cluster.healNetwork() }
        try cluster.expect(
            "SELECT 1, COPY l t DB 0, SELECT 0, DEL t, SELECT 1, COPY l t DB 0",
            "OK WRONGTYPE OK 1 OK 1")
    }

    @Test func aCopyWakesABlockedClient() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("l")
        var replies: [RESPReply]?
        let client = cluster.connect()
        defer { client.close() }
        client.send(commands("SELECT 1, BLPOP l 0")) { replies = $0 }
        try cluster.run(for: .seconds(2))
        try cluster.expect("COPY l l DB 1", "1")
        try cluster.wait("the pop") { replies != nil }
        #expect(replies?.last?.brief.hasPrefix("[l element-0-") == true)
    }
}
