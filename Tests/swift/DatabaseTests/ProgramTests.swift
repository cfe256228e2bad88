import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct ProgramTests {
    @Test(arguments: [0, 1, 2]) func aPipelineKeepsItsOrder(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.expect(
            """
            SELECT \(database), SET k v, DEL k, RPUSH k a b, EXPIRE k 100, TYPE k, GET k, LPOP k, \
            TTL k, SET k w, LLEN k, SADD s m, PING, DEL k, DEL s, ZADD z 1 a, APPEND z x, ZRANGE z 0 -1, \
            KEYS *, DBSIZE, SCAN 0 TYPE zset, SCAN 0 TYPE hash
            """,
            "OK OK 1 2 1 list WRONGTYPE a 100 OK WRONGTYPE 1 PONG 1 1 1 WRONGTYPE [a] [z] 1 [0 [z]] [0 []]"
        )
    }

    @Test func transactionsMixAllTypes() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(
            "MULTI, SET a 1, RPUSH l x, INCR l, PING, HSET h f v, RENAME a b, PUBLISH c m, EXEC, GET b",
            "OK" + String(repeating: " QUEUED", count: 7) + " [OK 1 WRONGTYPE PONG 1 OK 0] 1")
        try cluster.expect("MULTI, BLPOP none 0, EXEC", "OK QUEUED [nil]")
        try cluster.expect("MULTI, PUBLISH c m, EXEC", "OK QUEUED [0]")
    }

    @Test func watchSeesCollectionsChange() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("l")
        let client = cluster.connect()
        for (key, change, reply) in [
            ("l", "LSET l 150 new", "nil"), ("l", "LLEN l", "[1]"), ("l", "DEL l", "nil"),
            ("none", "RPUSH none x, LPOP none", "nil"), ("none", "LPOP none", "[2]"),
        ] {
            try cluster.expect("WATCH \(key)", "OK", on: client)
            try cluster.say(change)
            try cluster.expect("MULTI, RPUSH log x, EXEC", "OK QUEUED \(reply)", on: client)
        }
        // A transaction without collection commands is not evaluated.
        try cluster.expect("WATCH none", "OK", on: client)
        try cluster.say("RPUSH none x, LPOP none")
        try cluster.expect("MULTI, SET k v, EXEC", "OK QUEUED nil", on: client)
    }

    @Test func tablesAreNoCollections() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("KV.CREATE t")
        try cluster.expect(
            "HSET t f v, RPUSH a 1, RPUSH t x, RPUSH a 2, MULTI, RPUSH a 3, HSET t f w, EXEC, HGET t f",
            "1 1 WRONGTYPE 2 OK QUEUED QUEUED WRONGTYPE v")
        let reply = try cluster.eval("redis.call('rpush', 'a', 4) redis.pcall('hget', 't', 'f')")
        #expect(reply.brief == "WRONGTYPE")
        try cluster.expect("LLEN a, DEL t, RPUSH t x, HSET t f v", "2 1 1 WRONGTYPE")
    }

    @Test(arguments: [0, 1, 2]) func largeCollectionsBehaveLikeSmallOnes(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.fillList("{a}1", database: database)
        try cluster.expect(
            """
            SELECT \(database), EXPIRE {a}1 100, RENAME {a}1 {a}2, COPY {a}2 {a}3, LTRIM {a}2 0 9, \
            LLEN {a}2, LLEN {a}3, TTL {a}3, KEYS *, DBSIZE, COPY {a}3 {a}4 DB 5
            """,
            "OK 1 OK 1 OK 10 300 100 [{a}2 {a}3] 2 1")
        try cluster.run(for: .seconds(5))
        #expect(try cluster.say("SELECT \(database), LINDEX {a}3 150").hasPrefix("OK element-150-"))
    }

    @Test func aLargeHashKeepsItsCommands() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let fields = (0..<500).map { "f\($0) " + String(repeating: "v", count: 3_000) }
        try cluster.expect("SELECT 1, HSET h \(fields.joined(separator: " "))", "OK 500")
        try cluster.expect(
            """
            SELECT 1, WATCH h, MULTI, HLEN h, HDEL h f1, RENAME h g, EXPIRE g 9, EXEC, TYPE g, \
            HPEXPIRE g 50 FIELDS 1 f2, HSTRLEN g f2
            """,
            "OK OK OK QUEUED QUEUED QUEUED QUEUED [500 1 OK 1] hash [1] 3000")
        try cluster.run(for: .milliseconds(100))
        try cluster.expect("SELECT 1, HLEN g, HGET g f2", "OK 498 nil")
    }

    @Test(arguments: ["DEL l", "SET l v", "PEXPIRE l 10"], [1, 2])
    func pagesOfADeadCollectionAreDeleted(command: String, database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.fillList("l", count: 3_000, database: database)
        try cluster.fillList("kept", count: 100, database: database)
        try cluster.wait("the size") { cluster.storedBytes(of: database) > 150_000 }
        try cluster.say("SELECT \(database), \(command)")
        try cluster.wait("the sweep") { cluster.storedBytes(of: database) < 10_000 }
        #expect(try cluster.say("SELECT \(database), LINDEX kept 50").hasPrefix("OK element-50-"))
    }

    @Test func pagesStayWithTheirKeys() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("a")
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        #expect(cluster.shards(of: 0).count == 1)
        try cluster.expect("LTRIM a 0 1", "OK")
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        #expect(cluster.shards(of: 0).count == 2)
        try cluster.fillList("b")
        try cluster.fillList("z")
        try cluster.expect("LLEN a, LLEN z, RPOPLPUSH a z, LLEN a", "2 300 ERR 2")
    }

    @Test func deletedPagesDoNotHoldUpASplit() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.say("SET z v")
        for _ in 0..<3 {
            try cluster.fillList("a", count: 30_000)
            try cluster.expect("DEL a", "1")
            try cluster.run(for: .seconds(3))
        }
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        #expect(cluster.shards(of: 0).count == 2)
    }

    @Test func aReadCreatesNoDatabase() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(
            "SELECT 3, HGET h f, HGETALL h, LLEN l, ZRANGE z 0 -1, LRANGE l a b, SCRIPT EXISTS x",
            "OK nil [] 0 [] ERR [0]")
        #expect(cluster.shards(of: 3).isEmpty)
    }

    @Test func aCommandOnAMissingHashCreatesNoDatabase() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        for database in [0, 3] {
            try cluster.expect(
                """
                SELECT \(database), HDEL h f, HPERSIST h FIELDS 2 f g, HMGET h f g, HLEN h, HSCAN h 0, \
                HTTL h FIELDS 1 f, HRANDFIELD h, HRANDFIELD h -2, HEXISTS h f
                """,
                "OK 0 [-2 -2] [nil nil] 0 [0 []] [-2] nil [] 0")
        }
        #expect(cluster.shards(of: 0).isEmpty && cluster.shards(of: 3).isEmpty)
    }

    @Test func reservedKeysAreRefused() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let key = ReservedKey.prefix.map { "\\\($0)" }.joined() + "x"
        #expect(try cluster.eval("return redis.call('set', '\(key)', 1)").isError)
        try cluster.expect("DBSIZE", "0")
    }

    /// The simulator also compares the replicas, and the records of both groups.
    @Test(arguments: [false, true]) func collectionsAreServedDuringAMove(isCancelled: Bool) throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.fillList("l", count: 3_000, database: 1)
        try cluster.say("SELECT 1, SET n 5, ZADD z 1 a 2 b")
        try cluster.admin(API.Move(shard: cluster.shards(of: 1)[0].id.rawValue, to: "new"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        let move = cluster.operations.last!.id.rawValue
        try cluster.admin(API.PauseOperation(operation: move))
        try cluster.expect(
            "SELECT 1, LSET l 2000 new, LTRIM l 1000 -1, RPUSH l end, ZPOPMIN z 2, LREM l 0 none",
            "OK OK OK 2001 [a 1 b 2] 0")
        #expect(try cluster.eval("return redis.call('incr', 'n')", database: 1).brief == "6")
        if isCancelled {
            try cluster.admin(API.CancelOperation(operation: move))
        } else {
            try cluster.admin(API.ResumeOperation(operation: move))
        }
        try cluster.waitUntilSettled()
        try cluster.expect(
            "SELECT 1, LLEN l, LINDEX l 1000, LINDEX l -1, EXISTS z, GET n", "OK 2001 new end 0 6")
    }

    @Test func scriptsAndOrdinaryWritesShareACounter() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        try cluster.say("SET n 0")
        let script = "local n = redis.call('get', 'n') + 1 redis.call('set', 'n', n) return n"
        var values: [RESPReply] = []
        func run(_ command: [String], on client: RedisConnection, times: Int) {
            guard times > 0 else { return }
            client.send([command]) { replies in
                values += replies ?? []
                run(command, on: client, times: times - 1)
            }
        }
        for number in 0..<8 {
            run(
                number < 4 ? ["INCR", "n"] : ["EVAL", script, "0"],
                on: cluster.connect(router: number % 2), times: 25)
        }
        try cluster.wait("the increments") { values.count == 200 }
        #expect(Set(values) == Set((1...200).map { .integer($0) }))
    }
}
