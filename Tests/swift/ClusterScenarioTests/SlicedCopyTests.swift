// Moves and restores that copy slices outside the log, on both engines. An operation is `done` only if the digests
// of all running replicas agree, so these tests cover followers too.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore
import Testing

private let smallBytes = 4 << 20
private let largeBytes = 12 << 20

@Suite struct SlicedCopyTests {
    @Test(arguments: EngineKind.allCases)
    func aMoveAndARestoreBypassTheLog(engine: EngineKind) throws {
        let shard = try CopiedShard(engine)
        let before = try shard.total(shard.cluster.logBytes)
        try #require(before > 3 * smallBytes)
        let move = try shard.beginMove()
        try shard.change()
        try #require(move.step == .copying)
        try shard.finish(move)
        try shard.finish(shard.beginRestore(), table: "copy")
        #expect(try (shard.total(shard.cluster.logBytes) - before) / 3 < smallBytes / 2)
    }

    @Test(arguments: EngineKind.allCases)
    func aFollowerThatMissedAMovePullsFromTheFormerCopy(engine: EngineKind) throws {
        let shard = try CopiedShard(engine)
        let cluster = shard.cluster
        let move = try shard.beginMove()
        try shard.change()
        let absent = try cluster.members().followers[0]
        try cluster.crash(absent)
        try move.waitForCopy(bytes: smallBytes * 3 / 4)
        try shard.change()
        try shard.finish(move)
        try cluster.start(absent)
        try cluster.waitUntilReplicated()
        #expect(try cluster.logBytes(of: absent) < smallBytes / 2)
        #expect(try cluster.snapshotBytes(.received, by: absent) == 0)
        try shard.table.verify(on: absent)
    }

    @Test(arguments: EngineKind.allCases)
    func aMoveResumesAfterCrashes(engine: EngineKind) throws {
        let shard = try CopiedShard(engine)
        let cluster = shard.cluster
        let move = try shard.beginMove()
        try shard.change()
        try cluster.restart([cluster.members().leader])
        try move.waitForCopy(bytes: smallBytes / 2)
        try cluster.restart(cluster.nodeNames)
        try cluster.waitUntilReplicated()
        try shard.change()
        try shard.finish(move)
    }

    @Test(arguments: EngineKind.allCases)
    func aRestoreResumesAfterCrashes(engine: EngineKind) throws {
        let shard = try CopiedShard(engine)
        let restore = try shard.beginRestore()
        try shard.cluster.poll("the first slices") { try shard.movedBytes() > smallBytes / 4 }
        try #require(shard.movedBytes() < 3 * smallBytes && restore.step == .copying)
        try shard.cluster.restart(shard.cluster.nodeNames)
        try shard.finish(restore, table: "copy")
    }

    @Test(arguments: EngineKind.allCases)
    func aCancellationSendsBackOnlyNewWrites(engine: EngineKind) throws {
        let shard = try CopiedShard(engine, bytes: largeBytes)
        let move = try shard.beginMove()
        try move.waitForCopy(bytes: smallBytes / 3)
        try move.pause()
        try shard.change()
        let forward = try shard.cluster.waitUntilConstant(shard.movedBytes)
        #expect(forward >= smallBytes)
        try move.cancel(in: .copying)
        try shard.finish(move, as: .cancelled)
        #expect(try shard.movedBytes() - forward < forward / 4)
    }

    @Test(arguments: EngineKind.allCases)
    func aFollowerWhoseSourceIsGoneGetsASnapshot(engine: EngineKind) throws {
        let shard = try CopiedShard(engine, bytes: largeBytes)
        let cluster = shard.cluster
        let move = try shard.beginMove()
        let absent = try cluster.members().followers[0]
        try cluster.crash(absent)
        // Beyond the slices that the follower may have.
        try move.waitForCopy(bytes: move.copiedBytes() + smallBytes)
        try move.cancel(in: .copying)
        try shard.finish(move, as: .cancelled)
        try #require(cluster.logged(.snapshotInstalled, by: absent).isEmpty)
        try cluster.start(absent)
        try cluster.waitUntilReplicated()
        #expect(!cluster.logged(.snapshotInstalled, by: absent).isEmpty)
        try shard.finish(shard.beginMove())
    }
}

/// The only shard of table `t`, in a cluster that has a data backup and copies 1 MiB/s.
private struct CopiedShard {
    private static let recordCount = 256

    let cluster: TestCluster
    let table: ModelTable

    init(_ engine: EngineKind, bytes: Int = smallBytes) throws {
        cluster = try TestCluster(
            engine: engine, spares: 0, hasBackup: true, nodeSettings: ["copy.rate": "1MiB"])
        table = try ModelTable(cluster)
        try table.fill(Self.recordCount, valueBytes: bytes / Self.recordCount)
        try table.put(
            Dictionary(uniqueKeysWithValues: table.records.keys.map { ($0 + "-count", "7") }))
        try cluster.waitUntilReplicated()
    }

    func beginMove() throws -> TrackedOperation {
        let move = try cluster.begin(API.Move(shard: cluster.shards()[0].id))
        try move.waitForCopy()
        return move
    }

    /// Restores the current records as table `copy`.
    func beginRestore() throws -> TrackedOperation {
        let recoveryPoint = try cluster.redis("KV.PUT", "t", "last", "write")
        table.records["last"] = "write"
        try cluster.complete(API.BackUpData())
        let job = try cluster.admin(
            API.PlanTableRestore(table: "t", name: "copy", at: recoveryPoint)
        ).job
        try cluster.poll("the restore plan") {
            try cluster.admin(API.ShowDataBackupJob(job: job)).state != "running"
        }
        return try cluster.begin(API.RestoreTable(job: job))
    }

    /// Deletes, overwrites and increments on both sides of the cursor.
    func change() throws {
        func randomKey() -> String { key(cluster.random(below: Self.recordCount)) }
        for _ in 0..<10 {
            try table.delete([randomKey()])
            try table.put([randomKey(): "new"])
            try table.increment(randomKey() + "-count")
        }
    }

    func finish(
        _ operation: TrackedOperation, as end: OperationRecord.Step = .done,
        table name: String = "t"
    ) throws {
        try operation.waitForEnd(end)
        try expectEqual(cluster.records(of: name), table.records)
    }

    func total(_ metric: (String) throws -> Int) rethrows -> Int {
        try cluster.nodeNames.map(metric).reduce(0, +)
    }

    func movedBytes() throws -> Int { try total(cluster.movedBytes) }
}
