// Nodes that join a cluster get their share of its data.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct ScaleOutTests {
    /// One idle shard of 48 records, on three of the nodes.
    private func cluster(nodes: Int, recordBytes: UInt64) -> ClusterSimulation {
        let simulation = HotShardTests.cluster(
            seed: 91, .even(48, bytes: recordBytes), nodes: nodes, rate: nil)
        // Otherwise a large group is divided first, and its replicas move instead of shards.
        simulation.operate(900, .configure(name: "split.large", value: "propose"))
        simulation.run(for: .seconds(15))
        return simulation
    }

    /// The records that each node holds, in ascending order.
    private func held(_ simulation: ClusterSimulation) -> [Int] {
        let stored = simulation.store.durable
        return simulation.nodes.map { node -> Int in
            let groups = stored.groups.map(\.group)
                .filter { $0.placements.contains { $0.node == node.id } }.map(\.id)
            let shards = stored.shards.filter { groups.contains($0.group) }
            return (simulation.traffic?.keys ?? []).count { key in
                shards.contains { $0.range.contains(key.key) }
            }
        }.sorted()
    }

    private func why(_ simulation: ClusterSimulation) -> Comment {
        "\(held(simulation))\n\(HotShardTests.why(simulation).joined(separator: "\n"))"
    }

    @Test(arguments: [6, 9]) func aRebalanceSplitsTheOnlyShard(nodes: Int) throws {
        let simulation = cluster(nodes: nodes, recordBytes: 8 << 20)
        #expect(held(simulation).count { $0 > 0 } == 3)
        let plan = try #require(
            try simulation.controller?.records.rebalancePlanner.planRebalance(now: simulation.now))
        #expect(plan.after.nodes.allSatisfy { $0.bytes > 0 })
        simulation.operate(1, .rebalance)
        simulation.run(for: .seconds(120))
        let share = 3 * 48 / nodes
        #expect(held(simulation).allSatisfy { abs($0 - share) <= share / 4 }, why(simulation))
        #expect(
            HotShardTests.operations(simulation).allSatisfy { $0.step == .done }, why(simulation))
        ControllerSimulationTests.expectConverged(simulation, "spread")
    }

    @Test(arguments: [(8 << 20, false), (1 << 30, true)] as [(UInt64, Bool)])
    func theRuleSpreadsOnlyMuchData(recordBytes: UInt64, isSpread: Bool) {
        let simulation = cluster(nodes: 6, recordBytes: recordBytes)
        simulation.run(for: .seconds(700))
        let expected = isSpread ? [24, 24, 24, 24, 24, 24] : [0, 0, 0, 48, 48, 48]
        #expect(held(simulation) == expected, why(simulation))
        #expect(HotShardTests.operations(simulation).count { $0.work != nil } == (isSpread ? 1 : 0))
    }

    @Test func aPlanSaysWhyTheDataStaysUneven() {
        let simulation = cluster(nodes: 6, recordBytes: 8 << 20)
        simulation.operate(1, .configure(name: "split.hot", value: "off"))
        simulation.run(for: .seconds(1))
        let plan = simulation.controller?.records.forecastRebalance(
            RebalanceLimits(since: .max), now: simulation.now)
        #expect(plan?.unevenData != nil && plan?.bytes == 0)
    }
}
