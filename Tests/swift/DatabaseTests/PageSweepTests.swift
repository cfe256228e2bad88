// Removed collections free their pages. The simulator also compares the replicas.

import AdminAPI
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator

@Suite struct PageSweepTests {
    /// Enough for a list with pages.
    private static let elements = Array(repeating: String(repeating: "x", count: 700), count: 3)
        .joined(separator: " ")

    /// Starts a cluster whose database has the list `kept`, and has been searched for unused pages.
    private func start(database: Int = 1, smallLimits: Bool = false) throws -> SimulatedCluster {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: smallLimits))
        try cluster.declareSharded(2)
        try cluster.fillList("kept", count: 100, database: database)
        try cluster.run(for: .seconds(3))
        return cluster
    }

    private func expectOnlyKept(_ cluster: SimulatedCluster, database: Int = 1)
        throws
    {
        try cluster.run(for: .seconds(5))
        #expect((5_000..<7_500).contains(cluster.storedBytes(of: database)))
        #expect(cluster.nodes.allSatisfy { $0.host.metric("kvnode_page_sweep_backlog") == 0 })
        let elements = try cluster.say("SELECT \(database), LRANGE kept 0 -1")
        #expect(elements.split(separator: " ").count == 101)
    }

    @Test(arguments: [0, 1, 2]) func everyKindOfRemovalFreesThePages(database: Int) throws {
        let cluster = try start(database: database)
        defer { cluster.shutDown() }
        let removals = [
            "DEL KEY", "UNLINK KEY KEYx", "SET KEY v", "MSET KEY v KEYx v", "PEXPIRE KEY 10",
            "EXPIRE KEY -1", "SADD KEYx m, SUNIONSTORE KEY KEYx", "SET KEYx v, RENAME KEYx KEY",
            "SET KEYx v, COPY KEYx KEY REPLACE", "RENAME KEY KEYx, DEL KEYx",
            "MULTI, DEL KEY, EXEC",
            "MULTI, DEL KEY, RPUSH KEY \(Self.elements), DEL KEY, EXEC",
        ]
        for index in removals.indices { try cluster.fillList("{\(index)}", database: database) }
        for (index, removal) in removals.enumerated() {
            let replies = try cluster.say(
                "SELECT \(database), " + removal.replacing("KEY", with: "{\(index)}"))
            #expect(!replies.contains("ERR"))
        }
        try cluster.fillList("s", database: database)
        #expect(
            try cluster.eval("return redis.call('del', KEYS[1])", "1 s", database: database)
                == .integer(1))
        try expectOnlyKept(cluster, database: database)
    }

    @Test func everyTypeFreesItsPagesAndARenameKeepsThem() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        func words(_ word: (Int) -> String) -> String { (0..<900).map(word).joined(separator: " ") }
        try cluster.say(
            "SELECT 1, SADD s \(words { "e\($0)" }), ZADD z \(words { "\($0) e\($0)" }),"
                + " HSET h \(words { "f\($0) value" }), XADD x 1-1 \(words { "f e\($0)" })")
        try cluster.expect(
            "SELECT 1, DEL s z h x, RENAME kept other, GET none, RENAME other kept",
            "OK 4 OK nil OK")
        try expectOnlyKept(cluster)
    }

    @Test func aLargeCommitFreesWhatItReplaces() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let script = """
            local s = string.rep('x', 30000)
            for i = 1, 30 do redis.call('del', 'l') redis.call('rpush', 'l', s, s, s) end
            redis.call('del', 'l') redis.call('rename', 'kept', 'other') redis.call('rename', 'other', 'kept')
            return 1
            """
        for _ in 0..<2 { #expect(try cluster.eval(script, database: 1) == .integer(1)) }
        try expectOnlyKept(cluster)
    }

    @Test func liveCollectionsDoNotDelayTheSweep() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        func swept() -> Double {
            cluster.nodes.reduce(0) { $0 + ($1.host.metric("kvnode_swept_pages_total") ?? 0) }
        }
        try cluster.say("SELECT 1" + (0..<600).map { ", RPUSH l\($0) \(Self.elements)" }.joined())
        #expect(swept() == 0)
        try cluster.expect("SELECT 1, DEL l1 l2 l3 l4 l5", "OK 5")
        try cluster.run(for: .milliseconds(20))
        // Each list has three leaves and a key page.
        #expect(swept() == 20)
    }

    @Test(arguments: [1, 2]) func aNewLeaderFindsWhatTheLastHasLeft(database: Int) throws {
        let cluster = try start(database: database)
        defer { cluster.shutDown() }
        let keys = (0..<8).map { "l\($0)" }
        for key in keys { try cluster.fillList(key, database: database) }
        try cluster.say("SELECT \(database)" + keys.map { ", DEL \($0)" }.joined())
        try cluster.withoutNodes {}
        try expectOnlyKept(cluster, database: database)
    }

    @Test func whatIsRemovedDuringAMoveIsFreedAfterIt() throws {
        let cluster = try start(smallLimits: true)
        defer { cluster.shutDown() }
        try cluster.fillList("l", count: 1_000, database: 1)
        let move = try cluster.pauseInMove(of: 1)
        try cluster.say("SELECT 1, DEL l" + (0..<200).map { " filler\($0)" }.joined())
        try cluster.admin(API.ResumeOperation(operation: move))
        try cluster.waitUntilSettled()
        try expectOnlyKept(cluster)
    }
}
