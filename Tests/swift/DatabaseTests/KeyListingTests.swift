// KEYS, SCAN and DBSIZE in scripts and transactions.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct KeyListingTests {
    /// Scans with the options in ARGV, and returns all keys.
    private static let scanAll = """
        local cursor, all = '0', {}
        repeat
            local page = redis.call('SCAN', cursor, unpack(ARGV))
            for _, key in ipairs(page[2]) do all[#all + 1] = key end
            cursor = page[1]
        until cursor == '0'
        return all
        """
    private static let listAll = "return {redis.call('KEYS', '*'), redis.call('DBSIZE')}"

    private func fill(_ keys: [String], on cluster: SimulatedCluster) throws {
        try cluster.expect(
            "SELECT 1, MSET " + keys.map { "\($0) v" }.joined(separator: " "), "OK OK")
    }

    private func brief(_ keys: [String]) -> String { "[\(keys.sorted().joined(separator: " "))]" }

    @Test(arguments: [0, 1]) func aTransactionListsItsOwnWrites(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("list", database: database)
        try cluster.say("SELECT \(database), MSET a 1 b 2, SET gone 1 PX 20")
        _ = try cluster.pipeline(
            [["SELECT", "\(database)"], ["SCRIPT", "LOAD", "return 1"]], on: cluster.connect())
        try cluster.run(for: .milliseconds(30))
        let script =
            "KEYS *, DEL a, SADD c m, SET d 1, DEL d, KEYS *, DBSIZE, SCAN 0 TYPE set, SCAN 0 MATCH l*,"
            + " SCAN x, SCAN 0 COUNT 0"
        let reply = try cluster.say("SELECT \(database), MULTI, \(script), EXEC")
        #expect(
            reply.hasSuffix("QUEUED [[a b list] 1 1 OK 1 [b c list] 3 [0 [c]] [0 [list]] ERR ERR]"))
        #expect(try cluster.eval(Self.listAll, database: database).brief == "[[b c list] 3]")
    }

    @Test func tablesAreListedUntilTheyAreDropped() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET a 1, KV.CREATE t, KV.CREATE u, HSET t f v, HSET u f v")
        #expect(try cluster.eval(Self.scanAll, "0 TYPE hash").brief == "[t u]")
        try cluster.expect("DEL t, MULTI, KEYS *, DBSIZE, EXEC", "1 OK QUEUED QUEUED [[a u] 2]")
    }

    @Test func cursorsAreThoseOfRouters() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let keys = (100..<160).map { "application:session:user:\($0)" }
        try fill(keys, on: cluster)
        var (cursor, found, isScript) = ("0", [String](), false)
        repeat {
            let scan = ["SCAN", cursor, "COUNT", "7"]
            let command = isScript ? ["EVAL", "return redis.call(unpack(ARGV))", "0"] + scan : scan
            let reply = try cluster.pipeline([["SELECT", "1"], command], on: cluster.connect())[1]
            let words = reply.brief.split { "[] ".contains($0) }.map(String.init)
            try #require(!reply.isError && words.count <= 8)
            (cursor, found, isScript) = (words[0], found + words.dropFirst(), !isScript)
        } while cursor != "0"
        #expect(found == keys)
    }

    @Test func aScriptRenamesEachPageThatItScans() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let keys = (0..<150).map { "old:with:a:long:prefix:\($0)" }
        try fill(keys + ["other"], on: cluster)
        let rename = """
            local cursor = 0
            repeat
                local page = redis.call('SCAN', cursor, 'MATCH', 'old:*')
                for _, key in ipairs(page[2]) do redis.call('RENAME', key, 'new:' .. key) end
                cursor = tonumber(page[1])
            until cursor == 0

            """
        #expect(
            try cluster.eval(rename + Self.scanAll, database: 1).brief
                == brief(keys.map { "new:" + $0 } + ["other"]))
    }

    /// Each script adds a key named after the number of keys, and ordinary writes add others. A script that missed
    /// an earlier write would report a size that contradicts the order of the counter.
    @Test func listingsAreOrderedWithOrdinaryWritesAndOtherPrograms() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        try cluster.say("SET seen:0 0")
        let script = """
            local count = #redis.call('KEYS', 'seen:*')
            redis.call('SET', 'seen:' .. count, 1)
            redis.call('SET', 'last', #redis.call('KEYS', 'plain:*'))
            return {count, #redis.call('KEYS', 'plain:*')}
            """
        // The number of plain keys that each script saw, by the script's position.
        var listed: [Int: Int] = [:]
        // For each transaction, the position of the first script after it.
        var followers: [Int] = []
        func run(_ number: Int, on client: RedisConnection, times: Int) {
            guard times > 0 else { return }
            let plain = commands(
                "MULTI, SET plain:\(number):\(times) 1, MGET "
                    + (0...40).map { "seen:\($0)" }.joined(separator: " ") + ", EXEC")
            client.send(number < 4 ? [["EVAL", script, "0"]] : plain) { replies in
                let words = replies?.last?.brief.split { "[] ".contains($0) } ?? []
                if number < 4, let position = words.first.flatMap({ Int($0) }) {
                    listed[position] = Int(words[1])
                } else if words.first == "OK" {
                    followers.append(words.count { Int($0) != nil })
                }
                run(number, on: client, times: times - 1)
            }
        }
        for number in 0..<8 { run(number, on: cluster.connect(router: number % 2), times: 10) }
        try cluster.wait("all replies") { listed.count == 40 && followers.count == 40 }
        for (position, count) in listed { #expect(count == followers.count { $0 <= position }) }
    }

    @Test func aUserListsOnlyReadableKeys() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try fill(["a:1", "a:2", "b:1", "b:2", "b:3", "c:1", "d:1"], on: cluster)
        try cluster.admin(
            API.ChangeUser(
                name: "default", isNew: true,
                rules: [["a:*", "all"], ["b:*", "write"], ["c:*", "read"]]))
        try cluster.run(for: .milliseconds(100))
        #expect(try cluster.eval(Self.listAll, database: 1).brief == "[[a:1 a:2 c:1] 3]")
        #expect(try cluster.eval(Self.scanAll, "0 COUNT 1", database: 1).brief == "[a:1 a:2 c:1]")
        try cluster.expect(
            "SELECT 1, MULTI, KEYS *, KEYS b*, DBSIZE, EXEC",
            "OK OK QUEUED QUEUED QUEUED [[a:1 a:2 c:1] [] 3]")
    }

    @Test func aMovingShardIsListedWhole() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.fillList("list", database: 1)
        let move = try cluster.pauseInMove(of: 1)
        try cluster.expect(
            "SELECT 1, DEL filler99 filler0, SET filler98 x, SET new 1", "OK 2 OK OK")
        let keys = (1..<200).filter { $0 != 99 }.map { "filler\($0)" } + ["list", "new"]
        func check() throws {
            #expect(
                try cluster.eval("return redis.call('KEYS', 'filler9*')", database: 1).brief
                    == brief(keys.filter { $0.hasPrefix("filler9") }))
            #expect(try cluster.eval(Self.listAll, database: 1).brief == "[\(brief(keys)) 200]")
            #expect(try cluster.eval(Self.scanAll, "0 COUNT 30", database: 1).brief == brief(keys))
            try cluster.expect("SELECT 1, MULTI, DBSIZE, EXEC", "OK OK QUEUED [200]")
        }
        try check()
        try #require(cluster.operations.last?.step == .copying)
        try cluster.admin(API.ResumeOperation(operation: move))
        try cluster.waitUntilSettled()
        try check()
    }

    /// The script outlasts its slice before it lists, so that a worker thread does.
    @Test(arguments: [false, true]) func aLongScriptListsKeys(isMoving: Bool) throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        let move = try cluster.pauseInMove(of: 1)
        if !isMoving {
            try cluster.admin(API.ResumeOperation(operation: move))
            try cluster.waitUntilSettled()
        }
        let script = """
            for i = 1, 1500 do redis.call('SET', 'own:' .. i, 1) end
            redis.call('DEL', 'filler99')
            return {redis.call('DBSIZE'), #redis.call('KEYS', 'filler9*'), #redis.call('KEYS', 'own:*')}
            """
        #expect(try cluster.eval(script, database: 1).brief == "[1699 10 1500]")
        try cluster.expect("SELECT 1, MULTI, DBSIZE, EXEC", "OK OK QUEUED [1699]")
    }

    @Test func severalShardsAreRefused() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.say("MSET a 1 z 2")
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()
        for (database, cause) in [(0, "_keys is split"), (2, "sharded database")] {
            #expect("\(try cluster.eval(Self.listAll, database: database))".contains(cause))
            try cluster.expect("SELECT \(database), MULTI, DBSIZE, EXEC", "OK OK ERR EXECABORT")
        }
    }
}
