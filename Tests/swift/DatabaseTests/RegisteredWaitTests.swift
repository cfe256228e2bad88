// A registered command is never polled, so each of these tests would wait forever after a lost wake-up.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct RegisteredWaitTests {
    private func start(_ configuration: ClusterConfiguration = .init(routers: 2)) throws
        -> SimulatedCluster
    {
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.say("SELECT 1, SET other v")
        return cluster
    }

    private func block(_ command: String, _ cluster: SimulatedCluster, router: Int = 0) throws
        -> PendingPipeline
    {
        try PendingPipeline("SELECT 1, \(command)", cluster, on: cluster.connect(router: router))
    }

    /// Runs a script in database 1, and gives the clients that it wakes time to get their replies.
    private func write(_ script: String, _ cluster: SimulatedCluster, router: Int = 0) throws {
        try cluster.say("SELECT 1, \(script)", router: router)
        try cluster.run(for: .milliseconds(100))
    }

    private func metric(_ name: String, _ cluster: SimulatedCluster) throws -> Double {
        try cluster.run(for: .seconds(1))
        try cluster.say("PING")
        return try #require(cluster.routers[0].metric(name))
    }

    @Test func waitingSendsNothingOnceItIsRegistered() throws {
        let cluster = try start(ClusterConfiguration())
        defer { cluster.shutDown() }
        let workers = try (0..<20).map { _ in try block("BLPOP q 0", cluster) }
        let before = try metric("kvrouter_operations_sent_total", cluster)
        try cluster.run(for: .seconds(8))
        let sent = try metric("kvrouter_operations_sent_total", cluster) - before
        #expect(sent < 20)
        #expect(try metric("kvrouter_pending_bytes", cluster) == 0)
        try write("RPUSH q a b", cluster)
        #expect(workers.prefix(3).map(\.replies) == ["OK [q a]", "OK [q b]", nil])
    }

    @Test func futileWakeUpsAreNotCharged() throws {
        let cluster = try start(ClusterConfiguration())
        defer { cluster.shutDown() }
        let readers = try (0..<40).map { _ in try block("XREAD BLOCK 0 STREAMS s 9-0", cluster) }
        try cluster.admin(API.SetQuota(kind: "user", name: "default", requests: "20"))
        try cluster.run(for: .seconds(3))
        for number in 1...8 {
            try cluster.expect("SELECT 1, XADD s \(number)-0 f v", "OK \(number)-0")
            try cluster.run(for: .milliseconds(200))
        }
        try write("XADD s 10-0 f v", cluster)
        #expect(readers.allSatisfy { $0.replies == "OK [[s [[10-0 [f v]]]]]" })
        try cluster.expect("SELECT 1, GET other", "OK v")
    }

    @Test(arguments: [
        "RPUSH q a", "MULTI, RPUSH q a, EXEC", "RPUSH p a, RENAME p q", "RPUSH p a, COPY p q",
        "RPUSH p a, LMOVE p q LEFT LEFT", "SADD p a, SORT p ALPHA STORE q",
        "SELECT 2, RPUSH p a, COPY p q DB 1", "SET q v, DEL q, RPUSH q a", "FLUSHDB, RPUSH q a",
    ])
    func everyWayOfFillingAKeyWakes(script: String) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let worker = try block("BLPOP q 0", cluster)
        try write(script, cluster, router: 1)
        #expect(worker.replies == "OK [q a]")
    }

    /// From format version 8, such a reader stays blocked.
    @Test func anOrdinaryWriteWakesTheReadersOfAStream() throws {
        var configuration = ClusterConfiguration()
        configuration.controllerOptions.initialFormat = .lowest
        let cluster = try start(configuration)
        defer { cluster.shutDown() }
        let reader = try block("XREAD BLOCK 0 STREAMS s $", cluster)
        try write("SET s v", cluster)
        #expect(reader.replies == "OK WRONGTYPE")
    }

    @Test func aPopOutlastsOtherTypes() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let commands = [
            "BZPOPMIN q 0", "BLPOP none q 0", "BLMOVE q r LEFT LEFT 0", "BLMPOP 0 1 q LEFT",
            "BZMPOP 0 1 q MIN",
        ]
        let workers = try commands.map { try block($0, cluster) }
        try write("SET q v", cluster)
        // They register again at the next leader, which finds the string.
        let shard = cluster.shards(of: 1)[0]
        try #require(cluster.leader(of: shard.group)).crash()
        try cluster.run(for: .seconds(10))
        try cluster.expect("SELECT 1, BLPOP q 0, BZPOPMIN q 0", "OK WRONGTYPE WRONGTYPE")
        #expect(workers.allSatisfy { $0.replies == nil })
        try write("DEL q, RPUSH q a b c d", cluster)
        try cluster.run(for: .milliseconds(300))
        #expect(workers.map(\.replies) == [nil, "OK [q a]", "OK b", "OK [q [c]]", nil])
        try write("DEL q, ZADD q 1 a 2 b", cluster)
        #expect([workers[0].replies, workers[4].replies] == ["OK [q a 1]", "OK [q [[b 2]]]"])
    }

    @Test func aClientThatFailsPassesTheWakeUpOn() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let workers = try ["BLMOVE q other LEFT LEFT 0", "BLPOP q 0"].map { try block($0, cluster) }
        try write("RPUSH q a", cluster)
        #expect(workers.map(\.replies) == ["OK WRONGTYPE", "OK [q a]"])
    }

    @Test(arguments: ["timeout", "close", "crash", "pause"])
    func aClientThatIsGonePassesTheWakeUpOn(fate: String) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let first = try block("BLPOP q \(fate == "timeout" ? 0.06 : 0)", cluster, router: 1)
        let second = try block("BLPOP q 0", cluster)
        switch fate {
        case "close": first.client.close()
        case "crash": cluster.routers[1].crash()
        case "pause": cluster.routers[1].process.pause()
        default: break
        }
        try write("RPUSH q a", cluster)
        if fate == "crash" || fate == "pause" { try cluster.run(for: .seconds(1)) }
        #expect(second.replies == "OK [q a]")
    }

    enum Disturbance: CaseIterable {
        case transfer, isolatedLeader, pausedLeader, resetConnections, move, handover
    }

    @Test(arguments: Disturbance.allCases)
    func clientsKeepTheirOrderThrough(_ disturbance: Disturbance) throws {
        var configuration = ClusterConfiguration(routers: 2)
        configuration.hasHandovers = disturbance == .handover
        let cluster = try start(configuration)
        defer { cluster.shutDown() }
        let workers = try (0..<3).map { try block("BLPOP q 0", cluster, router: $0 % 2) }
        let shard = cluster.shards(of: 1)[0]
        let leader = try #require(cluster.leader(of: shard.group))
        switch disturbance {
        case .transfer:
            let other = try #require(cluster.nodes.first { $0 !== leader })
            try cluster.admin(API.TransferLeader(group: shard.group.rawValue, node: other.name))
        case .isolatedLeader: cluster.isolate(leader)
        case .pausedLeader: leader.process.pause()
        case .resetConnections:
            cluster.world.network.resetConnections(
                of: cluster.routers[0].process, with: leader.process)
        case .move, .handover: try cluster.admin(API.Move(shard: shard.id.rawValue, to: "new"))
        }
        if disturbance == .move || disturbance == .handover { try cluster.waitUntilSettled() }
        try cluster.run(for: .seconds(3))
        for job in ["a", "b"] { try write("RPUSH q \(job)", cluster) }
        #expect(workers.map(\.replies) == ["OK [q a]", "OK [q b]", nil])
    }
}
