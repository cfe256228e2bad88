// Transactions whose effects span many log entries, with a fault in each phase of their commit.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import NodeCore
import RESP
import ShardCore
import Testing

/// A database in which each transaction rewrites 3 MiB of strings, replaces a list and deletes a key.
private final class Generations: OpaqueInFailures {
    static let table = "_db1"
    private static let keyCount = 48

    let cluster: TestCluster
    private(set) var members: Members
    private var begunCount = 1
    private var reply: RESPReply?
    private var connection: RedisConnection?

    /// Writes generation 1.
    init(_ cluster: TestCluster) throws {
        self.cluster = cluster
        try cluster.redis("SELECT", "1")
        // Each value fills more than half of a part.
        for index in 0..<Self.keyCount {
            try cluster.redis("SET", "key\(index)", cluster.randomValue(bytes: 66_000))
        }
        try #require(cluster.pipeline(Self.transaction(writing: 1)).last?.strings.first == "1")
        members = try cluster.members(of: Self.table)
        try cluster.waitUntilReplicated()
    }

    /// The transaction that writes generation `n`. Its first reply counts how often any generation was written.
    private static func transaction(writing n: Int) -> [[String]] {
        var commands = [["SELECT", "1"], ["MULTI"], ["INCR", "generation"]]
        commands += (0..<keyCount).map { ["SETRANGE", "key\($0)", "0", "\(n)"] }
        let elements = Array(repeating: "\(n)" + String(repeating: "x", count: 1_000), count: 20)
        return commands + [
            ["DEL", "list", "only\(n - 1)"], ["SET", "only\(n)", "\(n)"],
            ["RPUSH", "list"] + elements,
            ["EXEC"],
        ]
    }

    /// Returns the generations of all records, each once.
    static func generation(in cluster: TestCluster, database: Int = 1) throws -> String {
        let reads =
            [["SELECT", "\(database)"], ["MULTI"], ["GET", "generation"]]
            + (0..<keyCount).map { ["GETRANGE", "key\($0)", "0", "0"] }
            + [["LRANGE", "list", "0", "-1"], ["MGET", "only1", "only2", "only3"], ["EXEC"]]
        var replies: [RESPReply]?
        try cluster.poll("database \(database)") {
            replies = try cluster.pipeline(reads).last?.elements
            return replies != nil
        }
        let values = try #require(replies).flatMap { $0.elements ?? [$0] }.compactMap(\.text)
        #expect(values.count == 1 + keyCount + 20 + 1)
        return Set(values.map { $0.prefix(1) }).sorted().joined(separator: " and ")
    }

    func commit(on node: String) -> LargeCommit? {
        cluster.simulation.node(named: node)?.replicas.lazy
            .flatMap(\.state.shards.elements).compactMap(\.commit).first
    }

    /// Starts to write the next generation, and stops when the leader has reached the phase.
    func begin(until phase: LargeCommitTests.Phase) throws {
        members = try cluster.members(of: Self.table)
        (reply, begunCount) = (nil, begunCount + 1)
        connection = cluster.simulation.connect()
        connection?.send(Self.transaction(writing: begunCount)) { [weak self] in
            self?.reply = $0?.last
        }
        try cluster.wait("the phase \(phase)") {
            commit(on: members.leader).map(phase.isReached) == true
        }
    }

    func waitForReply() throws -> String {
        try cluster.wait("the reply") { reply != nil }
        return try #require(reply?.strings.first ?? reply?.string)
    }

    /// Checks that the database is whole, and that nothing is left of the commit.
    func expect(generation: Int, sourceLocation: SourceLocation = #_sourceLocation) throws {
        #expect(try Self.generation(in: cluster) == "\(generation)", sourceLocation: sourceLocation)
        try cluster.poll("the deletion of all parts") {
            cluster.simulation.nodes.allSatisfy { $0.commitPartCount == 0 }
        }
    }
}

@Suite struct LargeCommitTests {
    enum Phase: CaseIterable {
        case locked, staging, staged, decided, applying, applied

        func isReached(by commit: LargeCommit) -> Bool {
            switch self {
            case .locked: true
            case .staging: commit.stagedPartCount >= 10
            case .staged: commit.stagedPartCount >= 48
            case .decided: commit.decision != nil
            case .applying: commit.appliedPartCount >= 10
            case .applied: commit.appliedPartCount + 2 >= commit.decision?.effectPartCount ?? .max
            }
        }
    }

    @Test func otherShardsGoOnWhileReadsOfTheShardWaitForTheEnd() throws {
        let cluster = try TestCluster(groups: 1)
        let table = try ModelTable(cluster)
        let data = try Generations(cluster)
        let reader = cluster.simulation.connect()
        let term = cluster.simulation.node(named: data.members.leader)?.replicas[0].term
        try data.begin(until: .locked)
        var read: [RESPReply]?
        reader.send([["SELECT", "1"], ["GETRANGE", "key1", "0", "0"], ["GET", "only1"]]) {
            read = $0
        }
        try cluster.redis("SELECT", "0")
        var (staging, applying) = (0, 0)
        while let commit = data.commit(on: data.members.leader) {
            #expect(read == nil)
            try table.put([key(staging + applying): "v"])
            if commit.decision == nil { staging += 1 } else { applying += 1 }
        }
        #expect(staging > 2 && applying > 2)
        #expect(try data.waitForReply() == "2")
        try cluster.wait("the reads") { read != nil }
        #expect(read?.map(\.string) == ["OK", "2", "nil"])
        #expect(cluster.simulation.node(named: data.members.leader)?.replicas[0].term == term)
        try table.verify()
        try data.expect(generation: 2)
    }

    @Test(arguments: Phase.allCases)
    func aTransactionRunsOnceThroughACrashOfTheLeader(phase: Phase) throws {
        let data = try Generations(TestCluster(groups: 1))
        try data.begin(until: phase)
        try data.cluster.crash(data.members.leader)
        #expect(try data.waitForReply() == "2")
        try data.cluster.start(data.members.leader)
        try data.cluster.waitUntilReplicated()
        try data.cluster.makeLeader(data.members.leader, of: Generations.table)
        try data.expect(generation: 2)
    }

    @Test(arguments: [Phase.staging, .applying])
    func aTransactionRunsOnceThroughALeaderTransfer(phase: Phase) throws {
        let data = try Generations(TestCluster(groups: 1))
        let cluster = data.cluster
        // The commit must outlast the controller's command.
        for node in cluster.simulation.nodes { node.diskLatencyMax = .milliseconds(20) }
        try data.begin(until: phase)
        let successor = data.members.followers[0]
        let transfer = try cluster.begin(
            API.TransferLeader(group: data.members.group, node: successor))
        try cluster.wait("the successor") {
            cluster.simulation.node(named: successor)?.replicas[0].isLeader == true
        }
        try #require(data.commit(on: successor) != nil)
        #expect(try data.waitForReply() == "2")
        try transfer.waitForEnd()
        try data.expect(generation: 2)
    }

    @Test(arguments: [Phase.staging, .applying], EngineKind.allCases)
    func aRestartOfAllNodesKeepsOnlyADecidedCommit(phase: Phase, engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine, groups: 1, nodeSettings: .shortLog())
        try cluster.admin(
            API.CreateTable(name: Generations.table, engine: engine.description))
        let data = try Generations(cluster)
        try data.begin(until: phase)
        // Without its router, nobody repeats the transaction.
        try cluster.restart(data.members.all + ["router-1"])
        try cluster.run(for: .seconds(3))
        try data.expect(generation: phase == .staging ? 1 : 2)
    }

    @Test(arguments: [Phase.staging, .applying])
    func aSnapshotCarriesTheParts(phase: Phase) throws {
        let cluster = try TestCluster(groups: 1, nodeSettings: .shortLog())
        let data = try Generations(cluster)
        let (lagging, other) = (data.members.followers[0], data.members.followers[1])
        try cluster.crash(lagging)
        try data.begin(until: .locked)
        try #require(data.waitForReply() == "2")
        try cluster.waitForLogTruncation()
        try data.begin(until: phase)
        // The commit hardly advances until the lagging follower can acknowledge entries.
        let slow = try #require(cluster.simulation.node(named: other))
        slow.stallDisk(for: .seconds(3))
        try cluster.start(lagging)
        try cluster.waitForLog(.snapshotInstalled, by: [lagging])
        try #require(data.commit(on: lagging).map(phase.isReached) == true)
        #expect(try data.waitForReply() == "3")
        try cluster.waitUntilReplicated()
        try cluster.makeLeader(lagging, of: Generations.table)
        try data.expect(generation: 3)
    }

    @Test(arguments: [Phase.staging, .applying], [false, true])
    func aMoveWaitsForTheCommit(phase: Phase, isHandover: Bool) throws {
        let cluster = try TestCluster(spares: 0, hasHandovers: isHandover)
        let data = try Generations(cluster)
        let shard = try cluster.shards(of: Generations.table)[0]
        for node in cluster.simulation.nodes { node.diskLatencyMax = .milliseconds(20) }
        try data.begin(until: phase)
        let move = try cluster.begin(API.Move(shard: shard.id), until: .switching)
        try #require(data.commit(on: data.members.leader) != nil)
        #expect(try data.waitForReply() == "2")
        try move.waitForEnd()
        #expect(try cluster.shards(of: Generations.table)[0].group != shard.group)
        try data.expect(generation: 2)
    }

    @Test func aShardThatIsBeingCopiedTakesACommit() throws {
        let cluster = try TestCluster(spares: 0, nodeSettings: ["copy.rate": "256KiB"])
        let data = try Generations(cluster)
        for index in 0..<8 {
            try cluster.redis("SET", "a\(index)", cluster.randomValue(bytes: 500_000))
        }
        let move = try cluster.begin(API.Move(shard: cluster.shards(of: Generations.table)[0].id))
        try move.waitForCopy()
        try data.begin(until: .applying)
        try #require(move.step == .copying)
        #expect(try data.waitForReply() == "2")
        try move.waitForEnd()
        try data.expect(generation: 2)
    }

    @Test func aFlushWaitsForTheCommit() throws {
        let data = try Generations(TestCluster(groups: 1))
        for node in data.cluster.simulation.nodes { node.diskLatencyMax = .milliseconds(20) }
        try data.begin(until: .decided)
        try data.cluster.redis("FLUSHDB")
        #expect(try data.waitForReply() == "2")
        #expect(try data.cluster.redis("DBSIZE") == "0")
    }

    @Test func aDiskThatFillsUpAbortsTheCommit() throws {
        let data = try Generations(TestCluster(groups: 1))
        for node in data.cluster.simulation.nodes { node.diskLatencyMax = .milliseconds(200) }
        try data.begin(until: .locked)
        // Otherwise another replica would take over, and the router would try there.
        for node in data.cluster.simulation.nodes { node.leaveFree(bytes: 512 << 20) }
        #expect(try data.waitForReply().hasPrefix("TRYAGAIN"))
        try data.expect(generation: 1)
    }

    @Test func anAbortReclaimsTheSpaceOfTheParts() throws {
        let data = try Generations(TestCluster(groups: 1))
        let nodes = data.cluster.simulation.nodes
        try data.begin(until: .staging)
        try #require(!nodes.contains { $0.isReclaimingCommitParts })
        try data.cluster.crash(data.members.leader)
        try data.cluster.wait("the reclamation") { nodes.contains { $0.isReclaimingCommitParts } }
        #expect(try data.waitForReply() == "2")
    }

    @Test(arguments: [Phase.staging, .applying])
    func anUnsafeQuorumRecoveryKeepsAllOrNothing(phase: Phase) throws {
        let cluster = try TestCluster(groups: 1)
        let data = try Generations(cluster)
        try data.begin(until: phase)
        let lost = [data.members.leader, data.members.followers[1]]
        try cluster.crash(lost + ["router-1"])
        cluster.simulation.replicaInvariants.isPastLost = true
        try cluster.start("router-1")
        try cluster.poll("the lost nodes to be declared down") {
            try cluster.admin(API.ListNodes()).nodes.count { $0.state == "down" } == 2
        }
        let survivor = try #require(data.commit(on: data.members.followers[0]))
        try cluster.complete(API.RecoverGroup(group: data.members.group))
        try data.expect(generation: survivor.decision == nil ? 1 : 2)
    }

    @Test func aBackupThatEndsWithinACommitRestoresNoneOfIt() throws {
        let cluster = try TestCluster(spares: 0, groups: 1, hasBackup: true)
        let data = try Generations(cluster)
        let backup = BackupOperator(cluster.simulation)
        try backup.backUp()
        let before = backup.objects(ofKind: "c")
        try data.begin(until: .applying)
        let nodes = cluster.simulation.nodes
        for from in nodes {
            for to in nodes where to !== from { cluster.simulation.block(from: from, to: to) }
        }
        try cluster.run(for: .seconds(5))
        for node in nodes { try #require(data.commit(on: node.name)?.appliedPartCount ?? 0 > 0) }
        try #require(backup.objects(ofKind: "c") != before)
        let site = try TestCluster(spares: 0, groups: 1, site: 1)
        _ = try BackupOperator(site.simulation).restoreSite(from: backup.copyBackup(as: "lost"))
        #expect(try Generations.generation(in: site) == "1")

        // The records that were applied before the crash are in no log entry.
        cluster.simulation.healNetwork()
        try cluster.restart(data.members.all)
        try data.expect(generation: 2)
        let time = cluster.simulation.wallClock / 1_000_000 + 500
        try cluster.run(for: .seconds(1))
        try backup.backUp()
        try backup.restore(Generations.table, at: "time:\(time)", as: "_db2")
        #expect(try Generations.generation(in: cluster, database: 2) == "2")
    }
}
