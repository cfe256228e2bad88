// Plans of splits, moves and merges: where they cut, where they move to, and what they refuse.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct ShardPlanTests {
    private typealias Base = ShardOperationTests

    private func message(_ body: () throws -> Void) -> String {
        do {
            try body()
            return "nothing was refused"
        } catch {
            return (error as? DatabaseError)?.message ?? "\(error)"
        }
    }

    @Test func refusalsSayWhatWouldWork() throws {
        let simulation = Base.cluster(seed: 20)
        simulation.request(
            1, ControllerSimulationTests.create("h", .hash(virtualRanges: 4)))
        simulation.request(2, ControllerSimulationTests.create("b", engine: .btree))
        simulation.run(for: .seconds(2))
        let controller = try #require(simulation.controller)
        func split(_ table: String, shard: ShardID? = nil, _ at: String?, to: MoveTarget? = nil)
            -> String
        {
            message {
                _ = try controller.records.shardPlanner.plan(
                    split: SplitRequest(
                        table: table, shard: shard, at: at.map { Bytes($0.utf8) }, to: to),
                    now: simulation.now)
            }
        }
        func move(_ shard: UInt32, _ target: MoveTarget) -> String {
            message {
                _ = try controller.records.shardPlanner.plan(
                    moveOf: ShardID(shard), to: target, now: simulation.now)
            }
        }
        func merge(_ shard: UInt32) -> String {
            message {
                _ = try controller.records.shardPlanner.plan(
                    mergeOf: ShardID(shard), now: simulation.now)
            }
        }
        #expect(Golden.mismatch(split("x", nil), "unknown table") == nil)
        #expect(
            Golden.mismatch(split("t", shard: ShardID(99), "a"), "split an unknown shard") == nil)
        #expect(Golden.mismatch(split("t", shard: ShardID(3), "a"), "wrong table") == nil)
        #expect(Golden.mismatch(split("t", shard: ShardID(1), "z"), "key outside") == nil)
        #expect(Golden.mismatch(split("t", "m"), "existing boundary") == nil)
        #expect(Golden.mismatch(split("t", ""), "empty key") == nil)
        #expect(Golden.mismatch(split("t", nil), "no split key") == nil)
        #expect(Golden.mismatch(split("h", nil), "single virtual range") == nil)
        #expect(Golden.mismatch(split("h", shard: ShardID(4), "key"), "key in a hash table") == nil)
        #expect(
            Golden.mismatch(split("t", "f", to: .group(GroupID(1))), "split to the same group")
                == nil)
        #expect(Golden.mismatch(move(1, .group(GroupID(9))), "unknown group") == nil)
        #expect(Golden.mismatch(move(1, .group(GroupID(1))), "move to the same group") == nil)
        #expect(Golden.mismatch(move(1, .group(GroupID(3))), "wrong engine") == nil)
        #expect(Golden.mismatch(move(99, .any), "move an unknown shard") == nil)
        #expect(Golden.mismatch(merge(2), "last shard") == nil)
        #expect(Golden.mismatch(merge(7), "only shard") == nil)
    }

    /// What else nodes have counts too, and whoever will lead gets the load.
    @Test func nodesAreForecastWhole() throws {
        let simulation = HotShardTests.cluster(seed: 23, .even(40, rate: 50), splits: ["k00020"])
        simulation.run(for: .seconds(2))
        let controller = try #require(simulation.controller)
        let now = controller.nodes.elements.map { controller.records.load(ofNode: $0.record.id) }
        #expect(now.reduce(0) { $0 + $1.operations } == 2_000)
        for target in [MoveTarget.group(GroupID(2)), .new] {
            let plan = try controller.records.shardPlanner.plan(
                moveOf: ShardID(1), to: target, now: simulation.now)
            #expect(plan.nodesBefore == now, "\(target)")
            #expect(plan.nodesAfter.reduce(0) { $0 + $1.operations } == 2_000, "\(target)")
        }
    }

    @Test func refusesWithoutAMajority() {
        let simulation = Base.cluster(seed: 22)
        let group = simulation.controller?.groups[GroupID(1)]?.record.placements ?? []
        for placement in group.prefix(2) {
            simulation.crash(node: simulation.nodes.firstIndex { $0.id == placement.node } ?? 0)
        }
        simulation.run(for: .seconds(2))
        simulation.operate(1, .split(SplitRequest(table: "t", at: Bytes("f".utf8), to: nil)))
        simulation.operate(2, .move(ShardID(1), to: .any))
        simulation.operate(3, .merge(ShardID(1)))
        for number in [UInt64(1), 2, 3] {
            #expect(Golden.mismatch(Base.failure(simulation, number), "no quorum \(number)") == nil)
        }
    }

    @Test func refusesWhileSomethingIsUnderWay() throws {
        let simulation = Base.cluster(seed: 21)
        simulation.holdsCopies = true
        simulation.operate(1, .move(ShardID(1), to: .any))
        simulation.run(for: .seconds(1))
        simulation.operate(2, .move(ShardID(1), to: .any))
        simulation.operate(3, .merge(ShardID(1)))
        for number in [UInt64(2), 3] {
            #expect(Golden.mismatch(Base.failure(simulation, number), "busy shard") == nil)
        }
        simulation.holdsCopies = false
        simulation.run(for: .seconds(3))
        simulation.operate(4, .cancel(OperationID(1)))
        #expect(Golden.mismatch(Base.failure(simulation, 4), "ended operation") == nil)
        simulation.operate(5, .merge(ShardID(1)))
        simulation.run(for: .seconds(3))
        simulation.operate(6, .reverse(OperationID(2)))
        #expect(Golden.mismatch(Base.failure(simulation, 6), "reverse a merge") == nil)
        simulation.operate(7, .split(SplitRequest(table: "t", at: Bytes("c".utf8), to: nil)))
        simulation.run(for: .seconds(1))
        simulation.operate(8, .reverse(OperationID(3)))
        #expect(Golden.mismatch(Base.failure(simulation, 8), "reverse a local split") == nil)
        simulation.run(for: .seconds(1))
        let refused = simulation.store.durable.decisions.filter { $0.text.hasPrefix("refused") }
        #expect(refused.count == 5)
        ControllerSimulationTests.expectConverged(simulation, "refusals")
    }

    @Test func cutsWhereTheLoadIsHalved() throws {
        var options = Base.options()
        options.settings.allowsHandovers = false
        let simulation = Base.cluster(seed: 22, options)
        let half = Bytes("e".utf8)
        let middle = Bytes("g".utf8)
        simulation.sizes[ShardID(1)] = ShardReport(
            shard: ShardID(1), epoch: Epoch(1), bytes: 1_000, records: 10, middle: middle)
        simulation.run(for: .seconds(1))
        let request = SplitRequest(table: "t", to: .any)
        let idle = try #require(
            try simulation.controller?.records.shardPlanner.plan(
                split: request, now: simulation.now))
        #expect(idle.work.cut == middle && idle.movesUpper && idle.bytes == 500)
        #expect(Golden.mismatch(idle.grounds, "split by size") == nil)
        simulation.loads[GroupID(1)] = LoadReport(
            groups: [GroupLoad(group: GroupID(1), reads: 900, writes: 100)],
            shards: [
                ShardLoad(
                    shard: ShardID(1), epoch: Epoch(1), reads: 900, writes: 100, median: half)
            ])
        simulation.run(for: .seconds(1))
        let busy = try #require(
            try simulation.controller?.records.shardPlanner.plan(
                split: request, now: simulation.now))
        // The lower half has less to copy.
        #expect(busy.work.cut == half && !busy.movesUpper && busy.work.moving == ShardID(1))
        #expect(Golden.mismatch(busy.grounds, "split by load") == nil)
        #expect(busy.groupsBefore.map(\.operations) == [1_000, 0])
        #expect(busy.groupsAfter.map(\.operations) == [500, 500])
        #expect(busy.groupsAfter.map(\.shards) == [1, 2])
        // A group that is busier than this one is no relief; without spares none is formed either.
        simulation.loads[GroupID(2)] = LoadReport(
            groups: [GroupLoad(group: GroupID(2), reads: 5_000, writes: 0)], shards: [])
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1 << 20 }
        simulation.run(for: .seconds(1))
        let alone = try #require(
            try simulation.controller?.records.shardPlanner.plan(
                split: request, now: simulation.now))
        #expect(!alone.moves && alone.formsOn.isEmpty)
        #expect(Golden.mismatch(alone.grounds, "split in place") == nil)
        let refused = message {
            _ = try simulation.controller?.records.shardPlanner.plan(
                moveOf: ShardID(1), to: .any, now: simulation.now)
        }
        #expect(Golden.mismatch(refused, "no target") == nil)
        let full = message {
            _ = try simulation.controller?.records.shardPlanner.plan(
                moveOf: ShardID(1), to: .group(GroupID(2)), now: simulation.now)
        }
        #expect(Golden.mismatch(full, "full target") == nil)
    }

    @Test func keepsSparesForRepairs() throws {
        let simulation = Base.cluster(seed: 23, Base.options(nodes: 3, spares: 2))
        for index in 0..<3 { simulation.faults[index].freeBytes = 1 << 20 }
        for index in 3..<5 { simulation.faults[index].freeBytes = 1 << 40 }
        simulation.run(for: .seconds(1))
        let refused = message {
            _ = try simulation.controller?.records.shardPlanner.plan(
                moveOf: ShardID(1), to: .new, now: simulation.now)
        }
        #expect(Golden.mismatch(refused, "too few nodes") == nil)
    }
}
