// Splits, merges and moves of a RANGE table under load, driven command by command.

import ClusterSimulator
import KVBase
import ShardCore
import SimulatedHosts
import Testing

@Suite struct RangeMoveTests {
    typealias Variant = ShardScript.Variant

    private static let variants = [
        Variant(engine: .lsm), Variant(engine: .btree), Variant(engine: .lsm, isSlow: true),
    ]
    private let middle = Bytes(key(SequentialLoad.keyCount / 2).utf8)

    @Test(arguments: variants)
    func aShardMovesBackAndForth(variant: Variant) throws {
        let (script, load) = try start(variant)
        try load.waitForProgress()
        for (group, epoch) in [(2, 2), (1, 4), (2, 6), (1, 8)] as [(UInt32, UInt32)] {
            try move(script, load, to: group, epoch: epoch)
        }
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func theTargetsLeaderCrashesDuringTheCopy(variant: Variant) throws {
        let (script, load) = try start(variant)
        let floor = try script.fence(1, epoch: 1)
        try script.run(2, script.activation(2, epoch: 2, from: GroupID(1), floor: floor))
        let leader = try #require(script.cluster.simulation.leader(of: GroupID(2))).process.name
        try #require(script.isCopying(2))
        try script.cluster.crash(leader)
        script.publish(2, epoch: 2)
        try script.finish(2, epoch: 2)
        try script.cluster.start(leader)
        try script.release(1, epoch: 3)
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func aMoveIsReversed(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.switchOwner(to: 2, epoch: 2)
        try load.waitForProgress(50)
        if !variant.isSlow { try script.waitForCopy(epoch: 2) }
        try #require(script.isCopying(2) == variant.isSlow)
        try script.switchOwner(to: 1, epoch: 3)
        try script.finish(1, epoch: 3)
        try script.release(2, epoch: 4)
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func aDeclinedMoveRejectsALateActivation(variant: Variant) throws {
        let (script, load) = try start(variant)
        let floor = try script.fence(1, epoch: 1)
        try script.run(2, .decline(ShardScript.shard, Epoch(2)))
        #expect(
            try script.error(2, script.activation(2, epoch: 2, from: GroupID(1), floor: floor))
                == .fenced)
        try script.run(1, script.activation(1, epoch: 3, from: .none, floor: floor))
        script.publish(1, epoch: 3)
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func oneHalfMoves(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.split(at: middle)
        try load.waitForProgress()
        try script.switchOwner(to: 2, epoch: 3)
        try script.finish(2, epoch: 3)
        try script.release(1, epoch: 4)
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func halvesAreMergedAndMoved(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.split(at: middle)
        try load.waitForProgress()
        let outdated = ShardCommand.merge(
            ShardScript.shard, Epoch(2), with: ShardScript.upperHalf, at: Epoch(1))
        #expect(try script.error(1, outdated) == .fenced)
        try load.waitForProgress(50)
        // Commands are idempotent.
        for _ in 0..<2 { try script.merge() }
        script.publish(1, epoch: 3)
        try load.waitForProgress()
        try move(script, load, to: 2, epoch: 4)
        try load.finish()
        #expect(try script.verify(2, epoch: 5) == load.table.records.count)
    }

    @Test(arguments: variants)
    func aHeldCopyStandsStill(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.switchOwner(to: 2, epoch: 2)
        // Without the holds, even the slow copy would advance by more than 512 KiB.
        var copied: [UInt64] = []
        for _ in 0..<5 {
            try script.holdCopy(2)
            try load.waitForProgress(50)
            try script.cluster.run(for: .seconds(1))
            copied.append(try #require(script.copy(epoch: 2)).bytes)
        }
        // A slice that was proposed before the first hold may still arrive.
        #expect(copied[4] <= copied[0] + 256 << 10)
        #expect(script.isCopying(2))
        try script.waitForCopy(epoch: 2)
        try script.verify(2, epoch: 2)
        try script.finish(2, epoch: 2)
        try script.release(1, epoch: 3)
        script.publish(2, epoch: 3)
        try load.finish()
    }

    @Test(arguments: variants)
    func tombstonesAreSweptAfterTheMove(variant: Variant) throws {
        let script = try ShardScript(variant)
        let cluster = script.cluster
        let table = ModelTable(cluster, existing: "t")
        try table.fill(2_000, valueBytes: 500)
        try script.switchOwner(to: 2, epoch: 2)
        for first in stride(from: 0, to: 500, by: 50) {
            try table.delete((first..<first + 50).map { key($0) })
        }
        try script.waitForCopy(epoch: 2)
        // During an import, digests include tombstones.
        #expect(try script.verify(2, epoch: 2) == 2_000)
        try script.finish(2, epoch: 2)
        script.publish(2, epoch: 3)
        try script.release(1, epoch: 3)
        #expect(try script.verify(2, epoch: 3) == 1_500)
        try cluster.poll("the sweep") {
            let size = script.controller.shardSizes[ShardScript.shard]
            return size?.epoch == Epoch(3) && size?.records == 1_500
        }
        try cluster.restart(cluster.nodeNames)
        #expect(try script.verify(2, epoch: 3) == 1_500)
        #expect(try cluster.redis("HLEN", "t") == "1500")
    }

    private func start(_ variant: Variant) throws -> (ShardScript, SequentialLoad) {
        let script = try ShardScript(variant)
        return (script, try SequentialLoad(script.cluster))
    }

    /// The shard is activated at `epoch`, and ends at the next one.
    private func move(
        _ script: ShardScript, _ load: SequentialLoad, to group: UInt32, epoch: UInt32
    ) throws {
        try script.switchOwner(to: group, epoch: epoch)
        try load.waitForProgress(50)
        try script.waitForCopy(epoch: epoch)
        #expect(try script.verify(group, epoch: epoch) > SequentialLoad.keyCount / 3)
        try script.finish(group, epoch: epoch)
        script.publish(group, epoch: epoch + 1)
        try load.waitForProgress(50)
        try script.release(3 - group, epoch: epoch + 1)
        #expect(try script.verify(group, epoch: epoch + 1) > SequentialLoad.keyCount / 3)
    }
}
