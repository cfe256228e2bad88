// Consumer groups in a cluster: blocked consumers, moves, copies and backups.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct ConsumerGroupScenarios {
    /// Creates a group whose 150 pending entries need several pages.
    private func fill(_ key: String, database: Int, on cluster: SimulatedCluster) throws {
        try cluster.say(
            "SELECT \(database), XGROUP CREATE \(key) g 0 MKSTREAM"
                + (1...151).map { ", XADD \(key) \($0) f v" }.joined()
                + ", XREADGROUP GROUP g ann COUNT 150 STREAMS \(key) >")
    }

    private func expectFilled(_ key: String, database: Int, on cluster: SimulatedCluster) throws {
        try cluster.expect(
            "SELECT \(database), XACK \(key) g 70, XAUTOCLAIM \(key) g bob 0 149 JUSTID,"
                + " XREADGROUP GROUP g bob STREAMS \(key) >, XPENDING \(key) g",
            "OK 1 [0-0 [149-0 150-0] []] [[\(key) [[151-0 [f v]]]]]"
                + " [150 1-0 151-0 [[ann 147] [bob 3]]]")
    }

    private func block(_ consumer: String, in group: String = "g", on cluster: SimulatedCluster)
        throws -> PendingPipeline
    {
        try PendingPipeline(
            "SELECT 1, XREADGROUP GROUP \(group) \(consumer) COUNT 1 BLOCK 0 STREAMS s >", cluster)
    }

    @Test func eachGroupDeliversAnEntryToOneBlockedConsumer() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, XGROUP CREATE s g 0 MKSTREAM, XGROUP CREATE s h 0")
        try block("gone", on: cluster).client.close()
        let consumers = try (0..<3).map { try block("c\($0)", on: cluster) }
        let other = try block("d", in: "h", on: cluster)
        try cluster.run(for: .milliseconds(2_300))
        try cluster.say("SELECT 1, MULTI, XADD s 1 f v, XADD s 2 f v, EXEC")
        try cluster.run(for: .milliseconds(100))
        let deliveries = (1...2).map { "OK [[s [[\($0)-0 [f v]]]]]" }
        #expect(consumers.map(\.replies) == deliveries + [nil])
        #expect(other.replies == deliveries[0])
        try cluster.expect("SELECT 1, XPENDING s g - + 9 gone", "OK []")
    }

    @Test(arguments: [
        ("XGROUP DESTROY s g", "NOGROUP"), ("DEL s", "NOGROUP"), ("SET s v", "WRONGTYPE"),
        ("RENAME s t", "NOGROUP"), ("XADD t 1 f v, RENAME t s", "NOGROUP"),
        ("MULTI, DEL s, XLEN s, EXEC", "NOGROUP"), ("PEXPIRE s 700", "NOGROUP"),
        ("FLUSHDB", "NOGROUP"),
    ])
    func blockedConsumersLearnThatTheirGroupIsGone(change: String, error: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, XGROUP CREATE s g 0 MKSTREAM")
        let consumers = try (0..<3).map { try block("c\($0)", on: cluster) }
        try cluster.say("SELECT 1, \(change)")
        try cluster.run(for: .milliseconds(1_500))
        #expect(consumers.map(\.replies) == Array(repeating: "OK \(error)", count: 3))
    }

    @Test func aGroupWorksDuringAndAfterAMove() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(nodes: 4, smallLimits: true))
        defer { cluster.shutDown() }
        for key in ["a", "b"] { try fill(key, database: 1, on: cluster) }
        try cluster.say("SELECT 1, XGROUP CREATE s g 0 MKSTREAM")
        let blocked = try block("c", on: cluster)
        let move = try cluster.pauseInMove(of: 1)
        try expectFilled("a", database: 1, on: cluster)
        try cluster.admin(API.ResumeOperation(operation: move))
        try cluster.waitUntilSettled()
        cluster.leader(of: cluster.shards(of: 1)[0].group)!.restart()
        try cluster.waitUntilSettled()
        try expectFilled("b", database: 1, on: cluster)
        try cluster.say("SELECT 1, XADD s 1 f v")
        try cluster.run(for: .milliseconds(100))
        #expect(blocked.replies == "OK [[s [[1-0 [f v]]]]]")
    }

    @Test func copiesAndBackupsHaveTheGroups() throws {
        var configuration = ClusterConfiguration()
        configuration.hasDataBackup = true
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try fill("s", database: 1, on: cluster)
        try cluster.expect(
            "SELECT 1, COPY s copy, COPY s s DB 2, COPY s s DB 0, RENAME s renamed", "OK 1 1 1 OK")
        // The sweep would have deleted pages that it takes for unreferenced.
        try cluster.run(for: .seconds(3))
        try BackupOperator(cluster).backUp()
        try cluster.say("SELECT 1, HSET h:1 f v")
        let client = cluster.connect()
        let written = try cluster.pipeline(commands("SELECT 1, KV.GET h:1 f"), on: client)[1]
        let point = try #require(written.elements?[1].text)
        try BackupOperator(cluster).backUp()
        try BackupOperator(cluster).restore("_db1", at: point, as: "_db9")
        for (key, database) in [("copy", 1), ("renamed", 1), ("s", 2), ("s", 0), ("renamed", 9)] {
            try expectFilled(key, database: database, on: cluster)
        }
    }

    @Test func transactionsAndScriptsUseGroups() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.expect(
            "MULTI, XGROUP CREATE s g 0 MKSTREAM, XREADGROUP GROUP g c BLOCK 0 STREAMS s >,"
                + " XADD s 1 f v, EXEC", "OK QUEUED QUEUED QUEUED [OK nil 1-0]")
        let script = """
            local found = redis.call('XREADGROUP', 'GROUP', ARGV[1], 'c', 'STREAMS', KEYS[1], '>')
            return redis.call('XACK', KEYS[1], ARGV[1], found[1][2][1][1])
            """
        #expect(try cluster.eval(script, "1 s g").brief == "1")
        #expect(try cluster.eval(script, "1 s missing").brief == "NOGROUP")
    }
}
