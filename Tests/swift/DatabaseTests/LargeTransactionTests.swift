// Transactions and pipelines beyond the limits of planned transactions.

import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct LargeTransactionTests {
    private func exec(_ commands: [[String]], database: Int, on cluster: SimulatedCluster) throws
        -> RESPReply
    {
        let all = [["SELECT", "\(database)"], ["MULTI"]] + commands + [["EXEC"]]
        return try #require(try cluster.pipeline(all, on: cluster.connect()).last)
    }

    /// The first has too many commands for a plan. The second has few enough, but too many keys.
    @Test(arguments: [(0, 4_200), (2, 2_100)])
    func manyKeysAreSetWithATimeToLive(database: Int, count: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let keys = (0..<count).map { "{k}\($0)" }
        let commands =
            [["MSET"] + keys.flatMap { [$0, "v"] }] + keys.map { ["EXPIRE", $0, "900"] }
        #expect(
            try exec(commands, database: database, on: cluster).brief
                == "[OK\(String(repeating: " 1", count: count))]")
        try cluster.expect("SELECT \(database), DBSIZE, PERSIST {k}\(count - 1)", "OK \(count) 1")
    }

    @Test func aChangedWatchedKeyAbortsIt() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let client = cluster.connect()
        try cluster.expect("SET w 1, WATCH w", "OK OK", on: client)
        try cluster.say("SET w 2")
        let pairs = (0..<4_100).map { "k\($0) v" }.joined(separator: " ")
        try cluster.expect("MULTI, MSET \(pairs), EXEC, DBSIZE", "OK QUEUED nil 1", on: client)
    }

    @Test func tablesKeepTheirLimits() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("KV.CREATE t, HSET t f v")
        let fields = ["HSET", "t"] + (0..<4_100).flatMap { ["f\($0)", "v"] }
        #expect(try exec([fields], database: 0, on: cluster).brief == "TOOLARGE")
        #expect(try exec([["SET", "a", "1"], fields], database: 0, on: cluster).isError)
        let values = (0..<9).map { ["SET", "k\($0)", String(repeating: "x", count: 1_000_000)] }
        let field = [["HSET", "t", "g", "v"]]
        #expect(try exec(values + field, database: 0, on: cluster).brief == "TOOLARGE")
        try cluster.expect("KEYS *, HLEN t", "[t] 1")
        #expect(try exec(Array(values[..<5]), database: 0, on: cluster).brief == "[OK OK OK OK OK]")
    }

    /// Only a command beyond the first 8 MiB shows what the transaction needs.
    @Test func theLastCommandOfALargeTransactionCounts() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let load = [["SELECT", "2"], ["SCRIPT", "LOAD", "return redis.call('DEL', KEYS[1])"]]
        let digest = try cluster.pipeline(load, on: cluster.connect(router: 1))[1].brief
        let values = (0..<10).map { ["SET", "{k}\($0)", String(repeating: "x", count: 1_000_000)] }
        #expect(
            try exec(values + [["SET", "l", "1"]], database: 2, on: cluster).brief == "CROSSSLOT")
        try cluster.expect("SELECT 2, DBSIZE", "OK 0")
        let calls = [digest, String(repeating: "0", count: 40)].map {
            ["EVALSHA", $0, "1", "{k}0"]
        }
        #expect(
            try exec(values + calls, database: 2, on: cluster).brief.hasSuffix("OK 1 NOSCRIPT]"))
        try cluster.expect("SELECT 2, DBSIZE", "OK 9")
    }

    /// The router plans and answers it in several turns, and the command on the table comes in the last. It is also
    /// the first to use plain keys.
    @Test func manySmallCommandsKeepTheirOrder() throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(controllerSettings: ["groups.initial": "1"]))
        defer { cluster.shutDown() }
        try cluster.say("KV.CREATE t, HSET t f v")
        let commands = Array(repeating: ["INCR", "n"], count: 10_000) + [["HGET", "t", "f"]]
        let reply = try exec(commands, database: 0, on: cluster)
        let replies = try #require(reply.elements, "\(reply)").map(\.brief)
        let isInOrder = replies == (1...10_000).map { "\($0)" } + ["v"]
        #expect(isInOrder)
    }

    /// A limit of programs fails it as a whole.
    @Test(arguments: [0, 2]) func aLargeMSETIsOneProgram(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let write =
            "SELECT \(database), MSET " + (0..<5_000).map { "{k}\($0) v" }.joined(separator: " ")
        try cluster.expect("SELECT \(database), SET {k}0 old", "OK OK")
        try cluster.configure("program.time", "10ms")
        try cluster.expect("\(write), DBSIZE, GET {k}0", "OK TOOLARGE 1 old")
        try cluster.configure("program.time", "default")
        try cluster.expect("\(write), DBSIZE, GET {k}0", "OK OK 5000 v")
    }

    /// With a source for each call, the transaction would have 20 MB.
    @Test func aScriptIsCarriedOnce() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        let comment = "--" + String(repeating: "x", count: 100_000) + "\n"
        let loads = ["INCR", "DECR"].map {
            ["SCRIPT", "LOAD", comment + "return redis.call('\($0)', KEYS[1])"]
        }
        let digests = try cluster.pipeline(loads, on: cluster.connect(router: 1)).map(\.brief)
        let calls = (0..<200).map { ["EVALSHA", digests[$0 % 2].uppercased(), "1", "n"] }
        let replies = (0..<200).map { "\(1 - $0 % 2)" }
        #expect(
            try exec(calls, database: 0, on: cluster).brief == "[\(replies.joined(separator: " "))]"
        )
        #expect(try cluster.pipeline(calls, on: cluster.connect()).map(\.brief) == replies)
        try cluster.expect("EVALSHA_RO \(digests[0]) 1 n, GET n", "ERR 0")
    }
}
