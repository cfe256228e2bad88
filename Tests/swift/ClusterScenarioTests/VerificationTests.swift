// `verify` on live tables, the same check at the end of restores and drills, and the repair of what they find.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import Testing

/// One collection of each type, with a few dozen pages each, in one Redis database.
private struct Collections {
    static let keys = ["hash:1", "list", "set", "stream", "zset"]
    static let count = 100

    let cluster: TestCluster
    let database: Int

    /// Database 2 is sharded.
    init(_ cluster: TestCluster, database: Int) throws {
        (self.cluster, self.database) = (cluster, database)
        if database == 2 {
            try cluster.admin(API.CreateTable(name: "_db2", partitioning: "SLOT", virtualRanges: 4))
        }
        try cluster.redis("SELECT", "\(database)")
        let elements = (0..<Self.count).map { String(repeating: "x", count: 400) + "\($0)" }
        try cluster.reply(["HSET", "hash:1"] + elements.flatMap { [$0, "v"] })
        try cluster.reply(["RPUSH", "list"] + elements)
        try cluster.reply(["SADD", "set"] + elements)
        try cluster.reply(["ZADD", "zset"] + elements.flatMap { ["1", $0] })
        for element in elements { try cluster.redis("XADD", "stream", "*", "f", element) }
        try cluster.redis("RPUSH", "small", "has no pages")
    }

    var table: String { database == 0 ? "_keys" : "_db\(database)" }

    /// Page 1 is the first leaf of each collection.
    func damage() throws {
        let id = try cluster.tableID(table)
        for node in cluster.simulation.nodes { node.deletePages(numbered: 1, of: id) }
        try cluster.waitUntilReplicated()
    }

    func beginRestore(as name: String, until step: OperationRecord.Step? = nil) throws
        -> TrackedOperation
    {
        try cluster.complete(API.BackUpData())
        try cluster.run(for: .seconds(2))
        try cluster.complete(API.BackUpData())
        let job = try cluster.admin(API.PlanTableRestore(table: table, name: name, at: "ago:1500"))
            .job
        try cluster.poll("the restore plan") {
            try cluster.admin(API.ShowDataBackupJob(job: job)).state != "running"
        }
        return try cluster.begin(API.RestoreTable(job: job), until: step)
    }

    /// Salvages every key, reads the copy, and puts it in place of the key.
    func salvageAll() throws {
        let reads = [
            "hash:1": ["HKEYS"], "list": ["LRANGE", "0", "-1"], "set": ["SMEMBERS"],
            "stream": ["XRANGE", "-", "+"], "zset": ["ZRANGE", "0", "-1"],
        ]
        for key in Self.keys {
            let (copy, read) = ("{\(key)}:saved", reads[key] ?? [])
            var cursor = "0"
            repeat {
                cursor = try #require(cluster.reply(["KV.SALVAGE", key, copy, cursor]).elements)[0]
                    .string
            } while cursor != "0"
            try cluster.redis("RENAME", copy, key)
            let count = try cluster.reply([read[0], key] + read.dropFirst()).elements?.count ?? 0
            // A leaf holds one or two elements, and the other tree of a sorted set has them too.
            #expect(key == "zset" ? count == 100 : (98...99).contains(count), "\(key): \(count)")
        }
    }
}

extension TestCluster {
    fileprivate func tableID(_ name: String) throws -> TableID {
        TableID(try #require(admin(API.ListTables()).tables.first { $0.name == name }).id)
    }

    fileprivate func verify(_ table: String? = nil, expecting step: OperationRecord.Step = .done)
        throws -> OperationView
    {
        let operation = try begin(API.VerifyTables(table: table))
        try operation.waitForEnd(step)
        return try operation.view()
    }

    fileprivate func holders() throws -> [String] {
        let group = try #require(shards().first).group
        return try placement()[group] ?? []
    }

    fileprivate func verifiedBytes() throws -> Int {
        try nodeNames.reduce(0) { try $0 + scrubbedBytes(of: $1) }
    }
}

@Suite struct VerificationTests {
    enum Disturbance: CaseIterable {
        case move, split, merge, replacement, leaderCrash, controllerCrash, drop
    }

    /// A shard of a megabyte takes a few seconds.
    private static let slowReads = ["scrub.rate": "1MiB", "scrub.period": "0s"]

    @Test(arguments: [0, 1, 2])
    func damagedKeysAreNamedAndCanBeSalvaged(database: Int) throws {
        let cluster = try TestCluster(engine: database == 1 ? .lsm : nil)
        let collections = try Collections(cluster, database: database)
        #expect(try cluster.verify().verification?.collections == 6)
        try collections.damage()

        let findings = try #require(cluster.verify(expecting: .failed).findings)
        #expect(findings.damagedKeys.map(\.key).sorted() == Collections.keys)
        #expect(findings.damagedKeys.allSatisfy { $0.database == database })
        #expect(findings.damagedKeyCount == 5 && findings.divergentShardCount == 0)

        try collections.salvageAll()
        #expect(try cluster.verify(collections.table).verification?.collections == 6)
    }

    @Test func damagedKeysCanBeDeletedAndExpiredOnesDoNotCount() throws {
        let cluster = try TestCluster()
        let collections = try Collections(cluster, database: 1)
        try collections.damage()
        try cluster.redis("DEL", "hash:1", "list", "set")
        try cluster.redis("PEXPIRE", "stream", "1")
        try cluster.run(for: .milliseconds(10))
        #expect(try cluster.verify(expecting: .failed).findings?.damagedKeys.map(\.key) == ["zset"])
    }

    @Test(arguments: [false, true])
    func aReplicaThatDiffersIsNamedAndReplaced(isLeader: Bool) throws {
        let cluster = try TestCluster()
        let table = try ModelTable(cluster)
        try table.fill(100, valueBytes: 100)
        try cluster.waitUntilReplicated()
        let members = try cluster.members()
        let node = isLeader ? members.leader : members.followers[0]
        // The simulator's own comparison of the replicas would find the loss first.
        cluster.simulation.replicaInvariants.isPastLost = true
        try cluster.simulation.node(named: node)?.loseFirstRecord(of: cluster.tableID("t"))

        let findings = try #require(cluster.verify("t", expecting: .failed).findings)
        #expect(findings.divergentShards.map(\.nodes) == [[node]])
        #expect(findings.divergentShards.map(\.hasMajority) == [true])

        try cluster.set("repair.after", "2s")
        try cluster.poll("the repair") { try !cluster.holders().contains(node) }
        #expect(try cluster.verify("t").verification?.records == 100)
        try table.verify()
    }

    @Test func aCopyOfADamagedFollowerGetsNoVote() throws {
        let cluster = try TestCluster()
        let table = try ModelTable(cluster)
        try table.fill(100, valueBytes: 100)
        try cluster.waitUntilReplicated()
        let members = try cluster.members()
        let (damaged, dead) = (members.followers[0], members.followers[1])
        cluster.simulation.replicaInvariants.isPastLost = true
        try cluster.simulation.node(named: damaged)?.loseFirstRecord(of: cluster.tableID("t"))
        try cluster.crash(dead)

        let replacement = try cluster.begin(API.Replace(node: dead, group: members.group))
        try cluster.run(for: .seconds(20))
        try #require(!replacement.isFinished)
        #expect(try cluster.holders().contains(dead))

        try replacement.cancel(in: .catchingUp)
        try replacement.waitForEnd(.cancelled)
        try cluster.run(for: .seconds(3))
        try cluster.complete(API.Replace(node: damaged, group: members.group))
        #expect(try cluster.verify("t").verification?.records == 100)
        try table.verify()
    }

    @Test(arguments: Disturbance.allCases)
    func thereIsNoFalseAlarmUnderLoad(disturbance: Disturbance) throws {
        let cluster = try TestCluster(nodeSettings: Self.slowReads)
        try cluster.set("release.after", "0s")
        try cluster.redis("RPUSH", "queue", "first")
        let table = try ModelTable(cluster, options: ["PARTITION", "RANGE", "SPLIT", key(100)])
        try table.fill(200, valueBytes: 10_000)
        let clients = ClientLoops(cluster, count: 2, pauseMillisMax: 60) { _ in
            let element = cluster.randomValue(bytes: 600)
            return Pipeline(
                [["RPUSH", "queue", element], ["LTRIM", "queue", "-20", "-1"]], onSuccess: { _ in },
                onFailure: { _ in })
        }
        try clients.waitForProgress(10)
        let (shards, members) = (try cluster.shards(), try cluster.members())

        let verification = try cluster.begin(API.VerifyTables())
        try cluster.poll("the first reads") { try cluster.verifiedBytes() > 400_000 }
        try #require(!verification.isFinished)
        switch disturbance {
        case .move: try cluster.complete(API.Move(shard: shards[0].id))
        case .split: try cluster.complete(API.Split(table: "t", at: key(50)))
        case .merge: try cluster.complete(API.Merge(shard: shards[0].id))
        case .replacement:
            try cluster.complete(API.Replace(node: members.followers[0], group: members.group))
        case .leaderCrash: try cluster.restart([members.leader])
        case .controllerCrash: try cluster.restart(["controller-1"])
        case .drop: try cluster.redis("KV.DROP", "t")
        }
        try verification.waitForEnd()
        try clients.stop()
        let result = try #require(verification.view().verification)
        #expect(result.collections == 1)
        // The rest are the records of database 0.
        if disturbance != .drop { #expect((200...330).contains(result.records)) }
    }

    @Test func aReplicaThatIsDownIsReported() throws {
        let cluster = try TestCluster()
        try ModelTable(cluster).fill(10, valueBytes: 10)
        try cluster.crash(cluster.members().followers[0])
        #expect(try cluster.verify("t").verification?.partialShards == 1)
    }

    @Test(arguments: [false, true])
    func aPauseOrCancellationStopsTheReads(cancels: Bool) throws {
        let cluster = try TestCluster(nodeSettings: Self.slowReads)
        try ModelTable(cluster).fill(300, valueBytes: 10_000)
        let verification = try cluster.begin(API.VerifyTables(table: "t"))
        try cluster.run(for: .seconds(1))
        #expect(throws: (any Error).self) { try cluster.admin(API.VerifyTables()) }
        if cancels { try verification.cancel(in: .verifying) } else { try verification.pause() }
        // Three replicas have 9 MB, and read 3 MiB a second.
        let bytes = try cluster.waitUntilConstant(cluster.verifiedBytes)
        #expect((1_000_000...6_000_000).contains(bytes))
        if !cancels { try verification.resume() }
        try verification.waitForEnd(cancels ? .cancelled : .done)
    }

    @Test func quorumTablesAreSkippedOrRefused() throws {
        let cluster = try TestCluster()
        try cluster.redis("KV.CREATE", "q", "PARTITION", "HASH", "CONSISTENCY", "QUORUM")
        try cluster.redis("HSET", "q", "k", "v")
        try cluster.redis("SET", "plain", "v")
        try ModelTable(cluster).fill(10, valueBytes: 10)
        let all = try #require(cluster.verify().verification)
        let others = try cluster.shards().count + cluster.shards(of: "_keys").count
        #expect(all.shards == others)
        #expect(throws: (any Error).self) { try cluster.admin(API.VerifyTables(table: "q")) }
        #expect(throws: (any Error).self) { try cluster.admin(API.VerifyTables(table: "none")) }
    }

    @Test(arguments: [false, true])
    func aRestoreNamesDamagedKeysAndKeepsTheTable(crashesController: Bool) throws {
        let cluster = try TestCluster(hasBackup: true)
        let collections = try Collections(cluster, database: 1)
        try collections.beginRestore(as: "_db3").waitForEnd()
        try collections.damage()

        let restore = try collections.beginRestore(as: "_db4")
        if crashesController {
            let log = cluster.simulation.metadataInvariants
            try cluster.wait("the stored findings") {
                log.operationSteps.last?.restore?.damage.findings.isEmpty == false
            }
            try cluster.restart(["controller-1"])
        }
        try restore.waitForEnd(.failed)
        let findings = try #require(restore.view().findings)
        #expect(findings.damagedKeys.map(\.key) == Collections.keys)
        #expect(findings.damagedKeys.allSatisfy { $0.database == 4 })
        #expect(findings.damagedKeyCount == 5)

        try cluster.redis("SELECT", "4")
        try collections.salvageAll()
        #expect(try cluster.verify("_db4").verification?.collections == 6)
    }

    @Test func aDrillFailsOnDamagedKeys() throws {
        let cluster = try TestCluster(hasBackup: true)
        let collections = try Collections(cluster, database: 2)
        try cluster.complete(API.StartDrill(table: "_db2"))
        try collections.damage()
        let drill = try cluster.begin(API.StartDrill(table: "_db2"))
        try drill.waitForEnd(.failed)
        let keys = try #require(drill.view().findings).damagedKeys
        #expect(keys.map(\.key).sorted() == Collections.keys)
        #expect(keys.allSatisfy { $0.table == "_db2" })
    }
}
