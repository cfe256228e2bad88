// Splits and moves of a HASH table under load. Scans merge all virtual ranges, even while some are copied.

import KVBase
import ShardCore
import Testing

@Suite struct HashMoveTests {
    typealias Variant = ShardScript.Variant

    private static let variants = [
        Variant(engine: .lsm, isSlow: true), Variant(engine: .btree, isSlow: true),
        Variant(engine: .lsm),
    ]
    /// The start of virtual range 8 of 16.
    private let middle: Bytes = [0, 8]
    private let untouched = Records(
        uniqueKeysWithValues: (0..<400).map { (key($0, prefix: "s"), "\($0)") })

    @Test(arguments: variants)
    func splitsMustFallBetweenVirtualRanges(variant: Variant) throws {
        let (script, load) = try start(variant)
        for key in [middle + [0x6B], [8], []] {
            #expect(
                try script.error(
                    1, .split(ShardScript.shard, Epoch(1), at: key, into: ShardScript.upperHalf))
                    == .refused)
        }
        try script.split(at: middle)
        try load.waitForProgress()
        try load.finish()
    }

    @Test(arguments: variants)
    func oneHalfMoves(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.split(at: middle)
        try load.waitForProgress(50)
        try checkScans(script.cluster)
        try script.switchOwner(to: 2, epoch: 3)
        var scans = 0
        try script.cluster.poll("the copy", every: .milliseconds(400)) {
            if script.isCopying(2) { scans += 1 }
            try checkScans(script.cluster)
            return script.isCopied(epoch: 3)
        }
        #expect(scans > (variant.isSlow ? 2 : 0))
        try script.verify(2, epoch: 3)
        try finishMove(script, load, in: 2)
    }

    @Test(arguments: variants)
    func aMoveIsReversed(variant: Variant) throws {
        let (script, load) = try start(variant)
        try script.switchOwner(to: 2, epoch: 2)
        try load.waitForProgress(30)
        try checkScans(script.cluster)
        if !variant.isSlow { try script.waitForCopy(epoch: 2) }
        try #require(script.isCopying(2) == variant.isSlow)
        try script.switchOwner(to: 1, epoch: 3)
        try checkScans(script.cluster)
        try script.waitForCopy(epoch: 3)
        try finishMove(script, load, in: 1)
    }

    @Test(arguments: variants)
    func reportedSplitKeysFallBetweenVirtualRanges(variant: Variant) throws {
        let (script, load) = try start(variant)
        let controller = script.controller
        var keys: [Bytes] = []
        try script.cluster.poll("the medians of load and size") {
            guard let shard = controller.shardLoads[ShardScript.shard],
                let group = controller.groupLoads[GroupID(1)]
            else { return false }
            keys = [shard.median, controller.shardSizes[ShardScript.shard]?.middle].compactMap(
                \.self)
            return keys.count == 2 && min(shard.reads, shard.writes, group.reads, group.writes) > 0
        }
        #expect(controller.groupLoads[GroupID(2)]?.operations ?? 0 == 0)
        for key in keys { #expect(key.count == 2 && key[0] == 0 && (4...12).contains(key[1])) }
        try script.split(at: keys[0])
        try script.cluster.poll("the load of both halves") {
            controller.shardLoads.values.count { $0.epoch == Epoch(2) } == 2
        }
        #expect(controller.shardLoads.values.allSatisfy { $0.reads > 0 })
        try load.finish()
    }

    private func start(_ variant: Variant) throws -> (ShardScript, SequentialLoad) {
        let script = try ShardScript(variant, partitioning: .hash(virtualRanges: 16))
        return (script, try SequentialLoad(script.cluster, untouched: untouched))
    }

    private func finishMove(_ script: ShardScript, _ load: SequentialLoad, in group: UInt32) throws
    {
        try script.finish(group, epoch: 3)
        script.publish(group, epoch: 4)
        try script.release(3 - group, epoch: 4)
        try load.waitForProgress()
        try checkScans(script.cluster)
        try load.finish()
    }

    private func checkScans(_ cluster: TestCluster) throws {
        try expectEqual(
            cluster.scan("t", options: ["LIMIT", "70"]).filter { $0.key >= "s" }, untouched)
        let range = key(100, prefix: "s")..<key(200, prefix: "s")
        try expectEqual(
            cluster.scan(
                "t", options: ["FROM", range.lowerBound, "TO", range.upperBound, "LIMIT", "70"]),
            untouched.filter { range.contains($0.key) })
    }
}
