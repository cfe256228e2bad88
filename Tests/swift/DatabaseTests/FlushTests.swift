import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct FlushTests {
    @Test func aFlushSparesTablesAndOtherDatabases() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("KV.CREATE b, KV.CREATE t")
        try cluster.say("MSET a 1 z 1, HSET h f v, HSET b f v, HSET t f v, SELECT 1, SET a 1")
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        try cluster.expect("FLUSHDB NOW, MULTI, FLUSHDB, EXEC, GET a", "ERR OK ERR EXECABORT 1")
        try cluster.expect(
            "SET c 1, FLUSHDB ASYNC, SET d 1, KEYS *, DBSIZE, SET t v, HGET t f, SELECT 1, GET a",
            "OK OK OK [b d t] 3 WRONGTYPE v OK 1")
        try cluster.expect(
            "FLUSHALL, DEL t, SET t v, KEYS *, SELECT 1, DBSIZE", "OK 1 OK [b t] OK 0")
    }

    @Test func aFlushAbortsWatchesOfExistingKeys() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(
            "SET k v, WATCH k, FLUSHDB, MULTI, SET k w, EXEC", "OK OK OK OK QUEUED nil")
        try cluster.expect("WATCH k, FLUSHDB, MULTI, SET k w, EXEC", "OK OK OK QUEUED [OK]")
    }

    @Test func tablesCreatedDuringFlushesKeepTheirNames() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        let (flusher, names) = (cluster.connect(router: 1), (10..<25).map { "t\($0)" })
        var replies: [RESPReply]?
        flusher.send(Array(repeating: ["FLUSHDB"], count: 80)) { replies = $0 }
        for name in names { try cluster.expect("KV.CREATE \(name)", "OK") }
        try cluster.wait("the flushes") { replies != nil }
        #expect(Set(replies!) == [.simple("OK")])
        try cluster.expect("KEYS *", "[\(names.joined(separator: " "))]")
    }

    @Test(arguments: [false, true]) func aFlushWaitsForAMove(isCancelled: Bool) throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        let value = String(repeating: "x", count: 500)
        try cluster.say("SELECT 1" + (0..<200).map { ", SET k\($0) \(value)" }.joined())
        try cluster.admin(API.Move(shard: cluster.shards(of: 1)[0].id.rawValue, to: "new"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        let move = cluster.operations.last!.id.rawValue
        try cluster.admin(API.PauseOperation(operation: move))
        let client = cluster.connect()
        var replies: [RESPReply]?
        client.send(commands("SELECT 1, FLUSHDB, SET new 1")) { replies = $0 }
        try cluster.run(for: .seconds(6))
        #expect(replies == nil)
        try cluster.expect("SELECT 1, DBSIZE", "OK 200")
        if isCancelled {
            try cluster.admin(API.CancelOperation(operation: move))
        } else {
            try cluster.admin(API.ResumeOperation(operation: move))
        }
        try cluster.wait("the flush") { replies != nil }
        #expect(replies?.map(\.brief) == ["OK", "OK", "OK"])
        try cluster.expect("SELECT 1, KEYS *", "OK [new]")
    }

    @Test func aPartialFlushAllIsReportedAsUnknown() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.admin(API.CreateTable(name: "_db1", replicas: 1))
        try cluster.expect("SET k v, SELECT 1, SET k v", "OK OK OK")
        cluster.leader(of: cluster.shards(of: 1)[0].group)!.crash()
        try cluster.run(for: .seconds(3))
        try cluster.expect("FLUSHALL, GET k", "UNKNOWN nil")
        try cluster.expect("SELECT 1, FLUSHDB", "OK UNAVAILABLE")
    }

    /// The simulator also compares each replica with the writes and flushes that took effect.
    @Test(arguments: 1...UInt64(3)) func flushesAmidOperationsAndCrashes(seed: UInt64) throws {
        var configuration = ClusterConfiguration(seed: seed, nodes: 4, spares: 1, smallLimits: true)
        configuration.controllerOptions.shortDelays = true
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.say("KV.CREATE table, HSET table f v")
        let operators = Operators(cluster) { ("_keys", "k\($0.below(10))") }
        var random = SeededRandom(seed: seed)
        // By database: keys that must exist, and those that must not.
        var (present, deleted) = ([Set<String>(), [], []], [Set<String>(), [], []])
        var written = present
        for round in 0..<24 {
            let (number, keys) = (round % 3, (0..<10).map { "k\($0)-\(round)" })
            let client = cluster.connect()
            defer { client.close() }
            try cluster.expect("SELECT \(number)", "OK", on: client)
            operators.request(
                [.move, .move, .split, .merge, .replace, .transfer, .cancel].randomElement(
                    using: &random)!, &random)
            try cluster.run(for: .milliseconds(random.below(20)))
            var reply: String?
            client.send([["FLUSHDB"]]) { reply = $0?[0].brief }
            if random.chance(1, in: 4) {
                try cluster.run(for: .microseconds(random.below(4_000)))
                let daemons: [any SimulatedDaemon] = cluster.nodes + [cluster.controllers[0]]
                daemons.randomElement(using: &random)!.restart()
            }
            try cluster.wait("the flush", timeout: .seconds(90)) { reply != nil }
            #expect(["OK", "UNKNOWN", "UNAVAILABLE"].contains(reply))
            if reply == "OK" { deleted[number] = written[number] }
            if reply != "UNAVAILABLE" { present[number] = [] }
            let replies = try cluster.pipeline(keys.map { ["SET", $0, "v"] }, on: client)
            let acknowledged = zip(keys, replies).filter { $1.brief == "OK" }.map(\.0)
            written[number].formUnion(acknowledged)
            if reply != "UNKNOWN" { present[number].formUnion(acknowledged) }
            for number in 0..<3 {
                let listed = try cluster.pipeline(commands("SELECT \(number), KEYS *"), on: client)
                guard case .array(let elements) = listed[1] else { continue }
                let found = Set(elements.map(\.brief))
                #expect(
                    found.isSuperset(of: present[number]) && found.isDisjoint(with: deleted[number])
                )
                #expect(found.contains("table") == (number == 0))
            }
        }
        #expect(deleted.allSatisfy { !$0.isEmpty })
        try cluster.waitUntilSettled()
    }
}
