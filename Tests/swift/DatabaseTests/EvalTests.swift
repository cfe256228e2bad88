import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct EvalTests {
    /// The SHA-1 of "return 1".
    private static let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"

    @Test(arguments: [0, 2]) func aLoadedScriptIsKnownAtEveryRouter(database: Int) throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 3))
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let (select, call) = ("SELECT \(database)", "EVALSHA \(Self.digest) 1 k")
        try cluster.expect("\(select), \(call), SCRIPT EXISTS \(Self.digest)", "OK NOSCRIPT [0]")
        let replies = try cluster.pipeline(
            [
                ["SELECT", "\(database)"], ["SCRIPT", "LOAD", "return 1"], ["SCRIPT", "LOAD", "?"],
            ],
            on: cluster.connect())
        #expect(replies.map(\.brief) == ["OK", Self.digest, "ERR"])
        try cluster.expect("\(select), RPUSH k a, \(call), DBSIZE", "OK 1 1 1", router: 1)
        let missing = String(repeating: "0", count: 40)
        try cluster.expect(
            "\(select), MULTI, \(call), EVALSHA \(missing) 0, EXEC",
            "OK OK QUEUED QUEUED [1 NOSCRIPT]", router: 2)
        try cluster.expect("\(select), SCRIPT FLUSH, \(call)", "OK OK NOSCRIPT")
    }

    @Test func anErrorKeepsEarlierWritesAndALimitDoesNot() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        #expect(try cluster.eval("redis.call('set', 'a', 1) error('no')").isError)
        let leader = cluster.leader(of: cluster.shards(of: 0)[0].group)
        try cluster.configure("program.time", "100ms")
        try cluster.configure("program.memory", "8MiB")
        for ending in [
            "while true do end",
            "for i = 1, 99 do redis.pcall('set', 'k' .. i, string.rep('x', 100000)) end",
        ] {
            #expect(try cluster.eval("redis.call('set', 'b', 1) \(ending)").isError)
        }
        try cluster.expect("KEYS *", "[a]")
        #expect(cluster.leader(of: cluster.shards(of: 0)[0].group) === leader)
    }

    @Test func aReadOnlyScriptCannotWrite() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let replies = try cluster.pipeline(
            [
                ["EVAL_RO", "return redis.call('set', 'a', 1)", "0"],
                ["EVAL_RO", "return redis.call('exists', 'a')", "0"],
            ], on: cluster.connect())
        #expect(replies.map(\.brief) == ["ERR", "0"])
    }

    @Test func aShardedDatabaseKeepsAScriptInItsSlot() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        func set(_ key: String, _ declared: String) throws -> String {
            try cluster.eval("return redis.call('set', '\(key)', 1)", declared, database: 2).brief
        }
        #expect(try set("{a}other", "1 {a}k") == "OK")
        #expect(try set("b", "1 {a}k") == "CROSSSLOT")
        #expect(try set("a", "0") == "CROSSSLOT")
        #expect(try set("a", "2 a b") == "CROSSSLOT")
        try cluster.expect("SELECT 2, SUNION a b, ZUNION 2 a b", "OK CROSSSLOT CROSSSLOT")
    }
}
