// Hashes of database 0 that have outgrown their record.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct LargeHashTests {
    private static func names(_ numbers: Range<Int>) -> [String] {
        numbers.map { "f" + String("\(1_000_000 + $0)".dropFirst()) }
    }

    private static func fill(_ key: String, _ count: Int = 400, bytes: Int = 100) -> String {
        let value = String(repeating: "v", count: bytes)
        return "HSET \(key) " + names(0..<count).map { "\($0) \(value)" }.joined(separator: " ")
    }

    @Test func sizeTakesNoCommandAway() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(Self.fill("h:1"), "400")
        try cluster.run(for: .seconds(2))
        try cluster.expect(Self.fill("h:1", 500, bytes: 3_000), "100")
        try cluster.run(for: .seconds(2))
        try cluster.expect(
            """
            KV.TABLES, WATCH h:1, MULTI, HLEN h:1, HSET h:1 a 1, INCR n, EXPIRE h:1 99, EXEC, \
            RENAME h:1 plain, HSET plain b 2, HGET plain a, TTL plain, TYPE plain, KV.TABLES, \
            MULTI, DEL plain, EXISTS plain, EXEC
            """,
            "[] OK OK QUEUED QUEUED QUEUED QUEUED [500 1 1 1] OK 1 1 99 hash [] OK QUEUED QUEUED [1 0]"
        )
    }

    @Test func aHashAndAStringStayTogetherInAMove() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("{c:7}:items"))
        try cluster.run(for: .seconds(2))
        try cluster.say("HSET {c:7}:items a 1")
        try cluster.admin(API.Move(shard: cluster.shards(of: 0)[0].id.rawValue, to: "new"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        let script = "MULTI, HINCRBY {c:7}:items a 1, INCR {c:7}:total, EXEC"
        try cluster.expect(script, "OK QUEUED QUEUED [2 1]")
        try cluster.waitUntilSettled()
        try cluster.expect(script, "OK QUEUED QUEUED [3 2]")
    }

    @Test func eachFieldHasItsOwnSequencer() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        func sequencer(_ field: String) throws -> String {
            try #require(try cluster.redis("KV.GET", "h:1", field).elements?[1].text)
        }
        try cluster.say("HSET h:1 a 1 b 2")
        let inline = try sequencer("a")
        try cluster.say(Self.fill("h:1") + ", HSET h:1 b 3, EXPIRE h:1 99")
        #expect(try sequencer("a") == inline && sequencer("b") > inline)
        let written = try cluster.say("KV.PUT h:1 a 4 IF \(inline)")
        #expect(try written > sequencer("b") && written == sequencer("a"))
        try cluster.expect(
            """
            KV.PUT h:1 a 5 IF \(inline), KV.PUT h:1 a 5 IF ABSENT, KV.DEL h:1 a IF \(inline), \
            KV.GET h:1 a QUORUM, KV.GET h:1 a STALE 1s, MULTI, KV.GET h:1 a, KV.DEL h:1 b, EXEC, \
            KV.DEL h:1 a IF \(written), KV.GET h:1 a, KV.DEL h:1 a, KV.TABLES, TTL h:1
            """,
            "CONDITION CONDITION CONDITION [4 \(written)] [4 \(written) 0] OK QUEUED QUEUED"
                + " [[4 \(written)] 1] 1 nil 0 [] 99")
        #expect(try cluster.say("KV.PUT h:1 a 6 ACKS ALL").hasSuffix(" all]"))
        #expect(try cluster.say("KV.PUT h:1 a 6 ACKS LEADER").hasSuffix(" majority]"))
    }

    @Test func aWriteToAllReplicasNeedsThemAll() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(nodes: 3))
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("h:1"))
        let leader = cluster.leader(of: cluster.shards(of: 0)[0].group)
        try #require(cluster.nodes.first { $0 !== leader }).crash()
        try cluster.run(for: .seconds(3))
        try cluster.expect("KV.PUT h:1 a 1 ACKS ALL, HSETNX h:1 a 2", "TRYAGAIN 1")
        try cluster.expect(
            "KV.GET h:1 b, KV.DEL h:1 a, KV.PUT h:1 a 1 ACKS ALL, HGET h:1 a", "nil 1 TRYAGAIN nil")
    }

    @Test func scansAreSorted() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("h:1", 2_500, bytes: 20))
        var (cursor, found) = ("0", [String]())
        repeat {
            let reply = try cluster.redis("HSCAN", "h:1", cursor, "COUNT", "300", "NOVALUES")
            cursor = try #require(reply.elements?[0].text)
            found += reply.elements?[1].elements?.compactMap(\.text) ?? []
        } while cursor != "0"
        #expect(found == Self.names(0..<2_500))
        let page = try cluster.redis("KV.LIST", "h:1", "FROM", "f000007", "TO", "f000009")
        #expect(page.elements?[0] == .null && page.elements?[1].elements?.count == 6)
        #expect(page.elements?[1].elements?[3].text == "f000008")
    }

    /// Each exceeds a limit of evaluation.
    @Test func largeCommandsRunInParts() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let names = Self.names(0..<12_000)
        try cluster.expect(
            Self.fill("h:1", 12_000, bytes: 800) + ", HLEN h:1, HSET h:1 f011999 last",
            "12000 12000 0")
        let client = cluster.connect()
        let replies = try cluster.pipeline(
            [
                ["HGETALL", "h:1"], ["HMGET", "h:1", "x"] + names,
                ["HDEL", "h:1"] + names.dropLast(),
                ["HGETALL", "h:1"],
            ], on: client)
        #expect(replies[0].elements?.count == 24_000 && replies[0].elements?.last?.text == "last")
        #expect(replies[1].elements?.count == 12_001 && replies[1].elements?.first == .null)
        #expect(replies[1].elements?.last?.text == "last")
        #expect(replies[2...].map(\.brief) == ["11999", "[f011999 last]"])
    }

    @Test func fewLargeValuesAreReadInPartsAndCheckedFirst() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let (names, value) = (Self.names(0..<10), String(repeating: "v", count: 990_000))
        let fill = ["HSET", "h:1"] + names.flatMap { [$0, value] }
        let replies = try cluster.pipeline(
            [
                fill + [String(value.prefix(200_000)), value], ["HLEN", "h:1"], fill,
                ["HMGET", "h:1"] + names,
            ],
            on: cluster.connect())
        #expect(replies[..<3].map(\.brief) == ["TOOLARGE", "0", "10"])
        #expect(replies[3].elements?.map(\.bytes?.count) == names.map { _ in value.count })
    }

    @Test func aReadInPartsNeverMixesTwoHashes() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("h:1", 100, bytes: 200_000) + ", " + Self.fill("h:2"))
        let client = cluster.connect()
        defer { client.close() }
        func hashReads() -> Double {
            cluster.routers[0].metric("kvrouter_upstream_duration_seconds_count") ?? 0
        }
        var replies: [RESPReply]?
        let before = hashReads()
        client.send([["HGETALL", "h:1"]]) { replies = $0 }
        try cluster.wait("some parts") { hashReads() > before + 3 }
        try cluster.expect("RENAME h:2 h:1", "OK")
        try cluster.wait("the reply") { replies != nil }
        #expect(replies?.map(\.isError) == [true])
    }

    @Test(arguments: [0, 1]) func aHashEndsWithItsLastField(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let (select, names) = ("SELECT \(database)", Self.names(0..<400).joined(separator: " "))
        for key in ["h:1", "h:2", "h:3"] {
            try cluster.say("\(select), \(Self.fill(key)), HEXPIRE \(key) 5 FIELDS 400 \(names)")
        }
        // Each runs alone, so that replicas apply it.
        for (command, reply) in [
            ("TTL h:1", "-1"), ("EXPIRE h:1 99", "1"), ("TTL h:1", "99"), ("HLEN h:1", "400"),
            ("EXPIRE h:2 99 NX", "1"), ("PERSIST h:2", "1"), ("PERSIST h:2", "0"),
            ("EXPIRE h:3 99", "1"), ("HPERSIST h:3 FIELDS 1 f000007", "[1]"), ("TTL h:3", "99"),
        ] {
            try cluster.expect("\(select), \(command)", "OK \(reply)")
        }
        try cluster.run(for: .seconds(6))
        try cluster.expect(
            "\(select), EXISTS h:1, TYPE h:2, GET h:1, TTL h:1, SET h:2 v NX, KEYS *, HKEYS h:3",
            "OK 0 none nil -2 OK [h:2 h:3] [f000007]")
    }

    @Test func anExpiredHashDoesNotKeepItsNameFromATable() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("h:1") + ", PEXPIRE h:1 20")
        try cluster.run(for: .milliseconds(30))
        try cluster.say("KV.CREATE h:1, HSET h:1 a 1")
        try cluster.expect("KV.TABLES, HLEN h:1", "[h:1] 1")
    }

    @Test func scansPassExpiredFieldsInSteps() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let expiring = Self.names(0..<2_400).joined(separator: " ")
        try cluster.say(
            Self.fill("h:1", 2_402, bytes: 20) + ", HPEXPIRE h:1 50 FIELDS 2400 " + expiring)
        try cluster.run(for: .milliseconds(100))
        let page = try cluster.redis("KV.LIST", "h:1")
        #expect(page.elements?[0] != .null && page.elements?[1] == .array([]))
        try cluster.expect("HSCAN h:1 0 NOVALUES", "[0 [f002400 f002401]]")
    }

    @Test(arguments: ["RENAME copy:1 h:1", "COPY copy:1 h:1 REPLACE"])
    func aConditionDoesNotReturnWithACopy(command: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(Self.fill("h:1"))
        let old = try cluster.say("KV.PUT h:1 a 1")
        try cluster.say("COPY h:1 copy:1, HSET h:1 a 2, \(command)")
        try cluster.expect("KV.PUT h:1 a 3 IF \(old), HGET h:1 a", "CONDITION 1")
    }

    @Test func aLongPipelineOfRecordsOutlastsTheDeadline() throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(routerSettings: ["request.deadline": "100ms"]))
        defer { cluster.shutDown() }
        try cluster.say("SET k v")
        try cluster.say(Self.fill("h:1") + ", " + Self.fill("h:2"))
        let reads = (0..<1_000).map { ["KV.GET", "h:\($0 % 2 + 1)", "none"] }
        #expect(Set(try cluster.pipeline(reads, on: cluster.connect())) == [.null])
    }

    @Test func aHashGrowsIntoPagesBesideARecordCommand() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        for count in [400, 401] {
            try cluster.say("MULTI, \(Self.fill("h:1", count)), KV.GET h:1 none, EXEC")
            try cluster.run(for: .seconds(2))
        }
        try cluster.expect("KV.TABLES, HLEN h:1, EXPIRE h:1 99", "[] 401 1")
    }

    @Test func tablesAndHashesShareRoundTrips() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("KV.CREATE index, HSET index f v, HSET h:0 f v")
        func duration(_ count: Int) throws -> Nanoseconds {
            let start = cluster.world.now
            try cluster.say(
                (1...count).map { "DEL h:\($0), HSET h:\($0) f v, HSET index \($0) v, TTL h:\($0)" }
                    .joined(separator: ","))
            return cluster.world.now - start
        }
        #expect(try duration(100) < duration(1) * 10)
    }

    @Test func aHashThatHasShrunkStillPreventsASplit() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(
            Self.fill("h:1") + ", HDEL h:1 " + Self.names(1..<400).joined(separator: " "))
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        #expect(cluster.shards(of: 0).count == 1)
        try cluster.expect("HKEYS h:1", "[f000000]")
    }

    @Test func aRouterThatHasJustStartedMakesNoTableOfAHash() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET k v")
        let router = cluster.routers[0]
        for controller in cluster.controllers { cluster.block(from: router, to: controller) }
        router.restart()
        try cluster.run(for: .milliseconds(100))
        var replies: [RESPReply]?
        let client = cluster.connect()
        defer { client.close() }
        client.send([["HSET", "h:1", "f", "v"]]) { replies = $0 }
        try cluster.run(for: .milliseconds(100))
        cluster.healNetwork()
        try cluster.wait("the reply") { replies != nil }
        #expect(replies == [.integer(1)])
        try cluster.expect("KV.TABLES", "[]")
    }
}
