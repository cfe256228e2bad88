// Whether the traffic of a database would survive sharding.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import Testing

@Suite final class ShardingVerdictTests {
    private let cluster: SimulatedCluster

    init() throws { cluster = try .start(ClusterConfiguration(routers: 2)) }
    deinit { cluster.shutDown() }

    private func verdict(of database: UInt8) throws -> ShardingView? {
        try cluster.run(for: .seconds(6))
        return try cluster.admin(API.CheckSharding()).databases.first { $0.database == database }
    }

    /// Each request also runs in a sharded database, which must refuse it exactly if it was counted.
    @Test func theCountsAgreeWithAShardedDatabase() throws {
        // A semicolon stands for a comma, which separates commands.
        let undeclared = "return(redis.call('GET';ARGV[1]))"
        let cases: [(script: String, offender: String?)] = [
            ("SET a 1", nil), ("RPUSH q 1", nil), ("RENAME {a}1 {a}2", nil),
            ("MULTI, SET {a}1 1, RPUSH {a}q 1, PUBLISH c m, EXEC", nil),
            ("EVAL \(undeclared) 1 a {a}1", nil),
            ("RENAME a b", "rename"), ("MSETNX a 1 b 2", "msetnx"), ("SUNION x y", "sunion"),
            ("BLPOP q r 1", "blpop"), ("WATCH a b", "watch"),
            ("MULTI, SET a 1, SET b 1, EXEC", "multi"), ("MULTI, MGET a b, EXEC", "multi"),
            ("EVAL \(undeclared) 2 a b c", "eval"),
            ("EVAL \(undeclared) 1 a b", "script:undeclared-key"),
            ("EVAL \(undeclared) 0 a", "script:undeclared-key"),
        ]
        try cluster.declareSharded(2)
        var expected: [String: UInt64] = [:]
        for (number, (script, offender)) in cases.enumerated() {
            for database in [1, 2] {
                let client = cluster.connect(router: number % 2)
                let words = commands("SELECT \(database), \(script)").map {
                    $0.map { $0.replacing(";", with: ",") }
                }
                let isRefused = try cluster.pipeline(words, on: client).last?.brief == "CROSSSLOT"
                #expect(isRefused == (database == 2 && offender != nil), "\(script)")
            }
            if let offender { expected[offender, default: 0] += 1 }
        }
        let view = try #require(try verdict(of: 1))
        #expect(view.verdict == "no" && view.requests == UInt64(cases.count) && view.refused == 10)
        #expect(
            Dictionary(uniqueKeysWithValues: view.commands.map { ($0.name, $0.refused) })
                == expected)
        #expect(view.commands.prefix(2).map(\.name) == ["multi", "script:undeclared-key"])
        #expect(try verdict(of: 2) == nil)
    }

    @Test func dividedCommandsAreNoObstacle() throws {
        try cluster.say(
            "SELECT 1, MSET a 1 b 2, MGET a b, EXISTS a b, TOUCH a b, UNLINK a b, DEL a b, KEYS *, PING"
        )
        let view = try #require(try verdict(of: 1))
        #expect(view.verdict == "yes" && view.requests == 7 && view.seconds <= 6)
    }

    @Test func commandsOnAllKeysAreObstaclesInPrograms() throws {
        try cluster.say("SELECT 1, SET a 1")
        _ = try cluster.eval("return redis.pcall('KEYS', '*')", database: 1)
        #expect(try verdict(of: 1)?.commands.map(\.name) == ["script:keyspace"])
    }

    @Test func aNewDatabaseHasNoHistory() throws {
        try cluster.say("SELECT 1, SET a 1, RENAME a b")
        #expect(try verdict(of: 1)?.verdict == "no")
        try cluster.admin(API.DropTable(name: "_db1"))
        try cluster.run(for: .seconds(5))
        try cluster.admin(API.CreateTable(name: "_db1"))
        #expect(try verdict(of: 1)?.verdict == "idle")
    }
}
