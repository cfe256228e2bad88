// Followers that catch up from snapshots, on both engines.

import AdminAPI
import KVBase
import ShardCore
import Testing

@Suite struct SnapshotTests {
    @Test(arguments: EngineKind.allCases)
    func aLaggingFollowerGetsASnapshot(engine: EngineKind) throws {
        let cluster = try TestCluster(
            engine: engine, groups: 4, disks: 2, nodeSettings: .shortLog())
        let table = try ModelTable(cluster)
        try table.fill(1_000, valueBytes: 200)
        let lagging = try cluster.members().followers[0]
        try cluster.crash(lagging)
        try table.fill(8_000, valueBytes: 200, prefix: "later")
        // More consecutive deletions than one scan skips.
        try table.delete([key(7)] + (1_000..<6_000).map { key($0, prefix: "later") })
        try cluster.waitForLogTruncation()
        try cluster.start(lagging)
        try cluster.waitForLog(.snapshotInstalled, by: [lagging])
        try table.put(["after": "snapshot"])
        try cluster.waitUntilReplicated()

        let leader = try cluster.members().leader
        try #require(leader != lagging)
        try cluster.crash(leader)
        try table.verify(on: lagging)
        try cluster.start(leader)
        try cluster.waitUntilReplicated()
    }

    @Test(arguments: EngineKind.allCases)
    func anInterruptedSnapshotResurrectsNoRecord(engine: EngineKind) throws {
        let cluster = try TestCluster(
            engine: engine, groups: 4, disks: 2, nodeSettings: .shortLog(copyRate: "2MiB"))
        let table = try ModelTable(cluster)
        try table.fill(1_000, valueBytes: 12_000, prefix: "a")
        let members = try cluster.members()
        let (lagging, other) = (members.followers[0], members.followers[1])
        try cluster.crash(lagging)
        try table.fill(400, valueBytes: 2_000, prefix: "b")
        try cluster.waitForLogTruncation()
        try cluster.start(lagging)
        try cluster.poll("the first slices") {
            try cluster.snapshotBytes(.received, by: lagging) > 4 << 20
        }
        // A clean stop makes the partial copy durable.
        try cluster.beginStop(lagging)
        try cluster.waitForExit(lagging)
        try #require(cluster.logged(.snapshotInstalled, by: lagging).isEmpty)
        try table.delete((0..<1_000).map { key($0, prefix: "a") })
        try table.fill(400, valueBytes: 2_000, prefix: "c")
        try cluster.start(lagging)
        try cluster.waitForLog(.snapshotInstalled, by: [lagging])
        try cluster.waitUntilReplicated()

        // Of the survivors, only the receiver has the last write, so it must win the election.
        try cluster.crash(other)
        try table.put(["last": "1"])
        try cluster.crash(members.leader)
        try cluster.start(other)
        try cluster.poll("the receiver's election") { try cluster.members().leader == lagging }
        try table.verify()
        #expect(try cluster.redis("HLEN", "t") == "801")
    }

    /// The leader forgets that its last entry is committed, and can commit it again only with the receiver.
    @Test func aSnapshotThatIsAheadOfARestartedLeaderBeginsAgain() throws {
        let cluster = try TestCluster(groups: 1, nodeSettings: .shortLog(copyRate: "1MiB"))
        let table = try ModelTable(cluster)
        let members = try cluster.members()
        let (lagging, other) = (members.followers[0], members.followers[1])
        try cluster.crash(lagging)
        try table.fill(512, valueBytes: 16 << 10)
        try cluster.waitForLogTruncation()
        try cluster.start(lagging)
        try cluster.waitForLog(.receivingSnapshot, by: [lagging])
        try table.put(["last": "1"])
        try cluster.crash(other)
        let before = try cluster.snapshotBytes(.received, by: lagging)
        try cluster.poll("a pull from the leader") {
            try cluster.snapshotBytes(.received, by: lagging) > before + (256 << 10)
        }
        try cluster.restart([members.leader])
        try cluster.waitForLog(.snapshotInstalled, by: [lagging])
        try table.put(["after": "1"])
        try table.verify()
    }

    @Test(arguments: EngineKind.allCases)
    func aSnapshotIncludesConcurrentWrites(engine: EngineKind) throws {
        let cluster = try TestCluster(
            engine: engine, groups: 1, nodeSettings: .shortLog(copyRate: "4MiB"))
        let table = try ModelTable(cluster)
        let lagging = try cluster.members().followers[0]
        try cluster.crash(lagging)
        try table.fill(512, valueBytes: 16 << 10)
        try cluster.waitForLogTruncation()
        try cluster.start(lagging)
        try cluster.waitForLog(.receivingSnapshot, by: [lagging])
        try cluster.poll("the end of the snapshot") {
            // The scan has passed the first keys, so they must be sent again.
            try table.put([key(cluster.random(below: 128)): cluster.randomValue(bytes: 16 << 10)])
            try table.delete([key(cluster.random(below: 512))])
            return !cluster.logged(.snapshotInstalled, by: lagging).isEmpty
        }
        let indexes = [LogMessage.receivingSnapshot, .snapshotInstalled].flatMap {
            cluster.logged($0, by: lagging)
        }.compactMap { $0["index"].flatMap { Int($0) } }
        #expect(indexes.count == 2 && indexes[0] < indexes[1])
        try cluster.waitUntilReplicated()
        try table.verify(on: lagging)
    }

    @Test(arguments: EngineKind.allCases)
    func aSnapshotResumesAfterAPauseAndACrashOfEachNode(engine: EngineKind) throws {
        let cluster = try TestCluster(
            engine: engine, groups: 1, nodeSettings: .shortLog(copyRate: "2MiB"))
        let table = try ModelTable(cluster)
        let count = 24 * 16
        try table.fill(count, valueBytes: 64 << 10)
        let members = try cluster.members()
        let (replaced, source) = (members.followers[0], members.followers[1])
        func received() throws -> Int { try cluster.snapshotBytes(.received, by: "node-4") }

        let replace = try cluster.begin(API.Replace(node: replaced, group: members.group))
        try cluster.poll("a part of the copy") { try received() > 5 << 20 }
        try replace.pause()
        let beforeCrash = try cluster.waitUntilConstant(received)
        #expect(try cluster.snapshotBytes(.sent, by: source) > 0)
        #expect(try cluster.snapshotBytes(.sent, by: replaced) == 0)
        #expect(try cluster.progressFiles(of: "node-4").count == 1)

        for (round, victim) in ["node-4", source, members.leader].enumerated() {
            try #require(cluster.logged(.snapshotInstalled, by: "node-4").isEmpty)
            try cluster.crash(victim)
            if round == 0 { try replace.resume() }
            // Changes on both sides of the scan position.
            try table.delete([key(round)])
            try table.put([key(8 + round): "new", key(count - 2): "round \(round)"])
            try cluster.start(victim)
            let goal = try received() + 1 << 20
            try cluster.poll("progress after the crash of \(victim)") { try received() > goal }
        }
        try replace.waitForEnd()
        // A crash of the target repeats at most two slices, 3 MiB here.
        #expect(try beforeCrash + received() < 28 << 20)
        try cluster.poll("the removal of the progress file") {
            try cluster.progressFiles(of: "node-4").isEmpty
        }
        try cluster.waitUntilReplicated()
        try table.verify(on: "node-4")
    }
}
