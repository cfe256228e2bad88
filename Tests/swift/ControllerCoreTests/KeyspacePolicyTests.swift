// Rules keep the keys of `_keys` together unless `split.keys` is on.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct KeyspacePolicyTests {
    private func configure(_ simulation: ClusterSimulation, _ name: String, _ value: String) {
        ask(simulation, .configure(name: name, value: value), for: .milliseconds(50))
    }

    private func ask(
        _ simulation: ClusterSimulation, _ request: OperationRequest,
        for time: Nanoseconds = .seconds(3)
    ) {
        simulation.operate(UInt64(100 + simulation.operationResponses.count), request)
        simulation.run(for: time)
    }

    /// Two groups, of which one has all shards of `_keys`.
    private func cluster(cuts: [String] = []) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 2
        let simulation = ClusterSimulation(seed: 7, options)
        simulation.run(for: .seconds(5))
        simulation.request(1, ControllerSimulationTests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        for name in ["split.sustain", "split.quiet", "rebalance.quiet", "rebalance.sustain"] {
            configure(simulation, name, "1s")
        }
        configure(simulation, "split.rate", "2000")
        for cut in cuts {
            ask(
                simulation,
                .split(SplitRequest(table: Table.keyspace, at: Bytes(cut.utf8), to: nil))
            )
        }
        return simulation
    }

    private func automatic(_ simulation: ClusterSimulation) -> [OperationRecord] {
        simulation.store.durable.operations.filter { RuleName(rawValue: $0.origin) != nil }
    }

    private func expectActionOnlyAfterOptIn(_ simulation: ClusterSimulation, by rule: RuleName) {
        simulation.run(for: .seconds(30))
        #expect(automatic(simulation).isEmpty)
        configure(simulation, "split.keys", "on")
        // A rule looks again a minute after a refusal.
        simulation.run(for: .seconds(45))
        #expect(automatic(simulation).first?.origin == rule.rawValue)
    }

    @Test(arguments: [RuleName.hotShard, .largeShard])
    func isReportedInsteadOfSplit(rule: RuleName) {
        let simulation = cluster()
        simulation.traffic = rule == .hotShard ? .even(40, rate: 100) : .even(40, bytes: 2 << 30)
        simulation.run(for: .seconds(15))
        #expect(simulation.controller?.records.keyspaceExcesses(now: simulation.now).count == 1)
        expectActionOnlyAfterOptIn(simulation, by: rule)
    }

    @Test(arguments: [RuleName.hotShard, .rebalance])
    func loadDoesNotSeparateShards(rule: RuleName) {
        let simulation = cluster(cuts: ["k00020"])
        simulation.traffic = .even(40, rate: rule == .hotShard ? 100 : 45)
        expectActionOnlyAfterOptIn(simulation, by: rule)
    }

    @Test(arguments: [[], ["k00020"], ["z"]])
    func balancingByCostDoesNotSeparateKeys(cuts: [String]) {
        let simulation = cluster(cuts: cuts)
        configure(simulation, "split.rate", "default")
        configure(simulation, "balance.cpu.percent", "2")
        simulation.traffic = .even(40, rate: 150)
        simulation.run(for: .seconds(30))
        #expect(simulation.controller?.records.keyspaceExcesses(now: simulation.now).count == 1)
        expectActionOnlyAfterOptIn(simulation, by: .hotShard)
    }

    @Test func aRequestedRebalanceDoesNotSeparateLargeShards() {
        let simulation = cluster(cuts: ["k00020"])
        simulation.traffic = .even(40, bytes: 2 << 30)
        simulation.run(for: .seconds(15))
        for (value, groups) in [("off", 1), ("on", 2)] {
            configure(simulation, "split.keys", value)
            ask(simulation, .rebalance, for: .seconds(15))
            #expect(Set(simulation.store.durable.shards.map(\.group)).count == groups)
        }
    }

    @Test func aMergeDoesNotPullAShardAwayFromItsNeighbour() throws {
        let simulation = cluster(cuts: ["k00010", "k00020"])
        let first = try #require(simulation.store.durable.shards.first)
        ask(simulation, .move(first.id, to: .any))
        var traffic = SimulatedTraffic.even(40, rate: 1)
        traffic.keys[30].rate = 500
        simulation.traffic = traffic
        simulation.run(for: .seconds(3))
        for name in ["merge.sustain", "merge.quiet"] { configure(simulation, name, "1s") }
        expectActionOnlyAfterOptIn(simulation, by: .coldShards)
    }

    @Test func aRestorePlacesAllShardsInOneGroup() {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 2
        let simulation = ClusterSimulation(seed: 7, options)
        simulation.run(for: ClusterSimulation.upgradeTime)
        let table = Table(
            id: TableID(7), name: Table.keyspace, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        let records = ArchivedRecords(
            cluster: 5, table: table.id,
            recoveryPoint: Sequencer(time: 3, counter: 0, node: NodeID(1)),
            keys: .all)
        ask(
            simulation,
            .restoreTable(
                RestoreRequest(
                    records: records, source: table, name: table.name, cuts: [Bytes("m".utf8)],
                    bytes: 1_000)))
        let groups = simulation.store.durable.shards.map(\.group)
        #expect(groups.count == 2 && Set(groups).count == 1)
    }

    @Test func aProposedSplitIsWithdrawn() {
        let simulation = cluster()
        configure(simulation, "split.keys", "on")
        configure(simulation, "split.hot", "propose")
        simulation.traffic = .even(40, rate: 100)
        simulation.run(for: .seconds(6))
        #expect(automatic(simulation).map(\.step) == [.proposed])
        ask(simulation, .configure(name: "split.keys", value: "off"))
        #expect(automatic(simulation).map(\.step) == [.cancelled])
    }
}
