// The rules for hot groups and large shards, against load that follows the shards.

import BalanceCore
import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct HotShardTests {
    /// Table `t` of one shard in group 1, and `traffic` on it. `rate` is what `split.rate` is set to. Without one, a node is
    /// busy from 2 % of a core.
    static func cluster(
        seed: UInt64, _ traffic: SimulatedTraffic, nodes: Int = 3, spares: Int = 0,
        groups: Int = 2, splits: [String] = [], rate: String? = "2000",
        _ change: (inout ClusterSimulation.Options) -> Void = { _ in }
    ) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = spares
        options.settings.groupsInitial = groups
        change(&options)
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(5))
        simulation.request(1_000, ControllerSimulationTests.create("t", splits: splits))
        simulation.operate(
            999,
            .configure(name: rate == nil ? "balance.cpu.percent" : "split.rate", value: rate ?? "2")
        )
        simulation.run(for: .seconds(1))
        simulation.traffic = traffic
        return simulation
    }

    static func why(_ simulation: ClusterSimulation) -> [String] {
        simulation.store.durable.decisions.map(\.text)
    }

    static func operations(_ simulation: ClusterSimulation) -> [OperationRecord] {
        simulation.store.durable.operations
    }

    private func configure(_ simulation: ClusterSimulation, _ name: String, _ value: String) {
        simulation.operate(
            UInt64(2_000 + simulation.operationResponses.count),
            .configure(name: name, value: value))
        simulation.run(for: .milliseconds(50))
    }

    @Test func aHotTableIsSplitAndSpread() throws {
        let simulation = Self.cluster(seed: 41, .even(40, rate: 100))
        simulation.run(for: .seconds(25))
        #expect(Self.operations(simulation).isEmpty, "not before it was hot for 30 s")
        simulation.run(for: .seconds(20))
        let operation = try #require(Self.operations(simulation).first)
        #expect(operation.kind == .split && operation.step == .done)
        #expect(operation.origin == "split.hot")
        #expect(simulation.rates() == [GroupID(1): 2_000, GroupID(2): 2_000])
        let told = simulation.store.texts { $0.operation == operation.id }.first
        #expect(Golden.mismatch(told, "split") == nil)
        simulation.run(for: .seconds(900))
        #expect(Self.operations(simulation).count == 1, "and that is all")
        ControllerSimulationTests.expectConverged(simulation, "hot")
    }

    @Test func moreHeatFormsGroups() {
        let simulation = Self.cluster(seed: 42, .even(80, rate: 100), spares: 4)
        simulation.run(for: .seconds(300))
        #expect(simulation.rates().values.allSatisfy { $0 <= 2_000 }, "\(simulation.rates())")
        let operations = Self.operations(simulation)
        #expect(operations.count <= 5 && operations.allSatisfy { $0.step == .done })
        // Only one spare is taken, and `rebalance` then gives it its share of the replicas.
        #expect(
            operations.allSatisfy { $0.kind == ($0.rule == .hotShard ? .split : .replaceReplica) },
            "\(Self.why(simulation))")
        simulation.run(for: .seconds(600))
        #expect(Self.operations(simulation).count == operations.count)
        ControllerSimulationTests.expectConverged(simulation, "very hot")
    }

    @Test func aSingleHotKeyIsNamed() {
        var traffic = SimulatedTraffic.even(40, rate: 10)
        traffic.keys[7].rate = 3_000
        let simulation = Self.cluster(seed: 43, traffic)
        simulation.run(for: .seconds(200))
        #expect(Self.operations(simulation).isEmpty)
        let found = simulation.controller?.patterns ?? []
        #expect(found.map(\.pattern) == [.oneKey(Bytes("k00007".utf8), percent: 88)])
        #expect(found.first?.load.operations == 3_390 && found.first?.hasCompany == false)
        // Logged once while the obstacle stays the same.
        #expect(Golden.mismatch(simulation.store.notices(), "hot key") == nil)
        simulation.traffic?.setRate(10)
        simulation.run(for: .seconds(10))
        #expect(simulation.controller?.patterns == [])
    }

    @Test func manySmallShardsAreMovedOneByOne() {
        let splits = (1..<10).map { "k000\($0)0" }
        let simulation = Self.cluster(
            seed: 44, .even(100, rate: 40), spares: 4, groups: 1, splits: splits)
        simulation.run(for: .seconds(400))
        let operations = Self.operations(simulation)
        #expect(operations.allSatisfy { $0.kind == .move && $0.step == .done })
        #expect(operations.count == 5, "\(operations.map(\.reason))")
        #expect(simulation.rates() == [GroupID(1): 2_000, GroupID(2): 2_000])
        ControllerSimulationTests.expectConverged(simulation, "many")
    }

    @Test func equallyBusyGroupsOfManyShardsSpreadToNewGroups() {
        let simulation = Self.cluster(
            seed: 50, .even(80, rate: 75), nodes: 4, splits: (10..<80).map { "k000\($0)" })
        for index in 1..<10 { simulation.traffic?.keys[index].rate = 0 }
        simulation.run(for: .seconds(90))
        #expect(simulation.rates().values.allSatisfy { $0 <= 2_000 }, "\(Self.why(simulation))")
        #expect(simulation.store.durable.groups.count <= 4)
    }

    @Test(arguments: [(peak: UInt64(600), isSplit: true), (peak: 150, isSplit: false)])
    func burstsCountByTheirAverage(peak: UInt64, isSplit: Bool) {
        let simulation = Self.cluster(seed: 51, .even(40))
        for _ in 0..<2 {
            simulation.traffic?.setRate(peak)
            simulation.run(for: .seconds(8))
            simulation.traffic?.setRate(0)
            simulation.run(for: .seconds(24))
        }
        let reasons = Self.operations(simulation).map(\.reason)
        #expect(reasons.count { $0.contains("in bursts") } == (isSplit ? 1 : 0), "\(reasons)")
    }

    @Test func theRestIsSplitOffAHotKey() throws {
        var traffic = SimulatedTraffic.even(40, rate: 80)
        traffic.keys[15].rate = 5_000
        let simulation = Self.cluster(seed: 52, traffic)
        simulation.run(for: .seconds(65))
        #expect(simulation.rates().values.max() == 5_000, "\(Self.why(simulation))")
        let hot = try #require(simulation.controller?.hotGroups)
        #expect(hot.count == 1)
        #expect(Golden.mismatch(hot.first?.obstacle, "hot key obstacle") == nil)
    }

    @Test(arguments: [UInt32(0), 3_000])
    func anAppendedTailMovesIfOlderKeysAreRead(reads: UInt32) throws {
        let simulation = Self.cluster(seed: 54, .even(40, rate: 1))
        simulation.run(for: .seconds(2))
        var controller = try #require(simulation.controller)
        let shard = try #require(controller.shards[ShardID(1)])
        let leader = try #require(controller.records.serving(shard.group))
        let newest = Bytes("k00039".utf8)
        let load = ShardLoad(
            shard: shard.id, epoch: shard.epoch, reads: reads, writes: 7_000,
            spread: KeySpread([KeySpread.Mark(key: newest, below: 990)]))
        // The group's figure lags behind its shard's.
        let group = GroupLoad(group: shard.group, reads: 0, writes: 5_000)
        var recorder = LoadRecorder()
        recorder.observe(
            LoadReport(groups: [group], shards: [load]), of: leader, &controller.records)
        let input = BalanceInput(controller.records, scope: .everything)
        var balancer = Balancer(firstCheckID: 0)
        for second in 0...30 as ClosedRange<UInt64> {
            balancer.observe(input.snapshot, shards: input, now: controller.now + .seconds(second))
        }
        let turn = GoalTurn(.groupRate, of: balancer.planner, input)
        var plan: ShardPlan?
        if case .shard(let found, _) = turn.step?.planned { plan = found }
        #expect(plan?.work.cut == (reads > 0 ? newest : nil), "\(turn.impasses)")
        #expect(plan?.movesUpper != false)
        let reason = try #require(turn.step?.wanted.reason ?? turn.impasses.first?.problem)
        #expect(reason.contains("serves \(groupedDigits(load.operations)) requests/s"))
    }

    @Test func aSpareIsTakenOnlyWhenEveryNodeIsBusy() {
        let simulation = Self.cluster(seed: 53, .even(80, rate: 100), spares: 4)
        simulation.run(for: .seconds(90))
        let why = Self.why(simulation)
        #expect(simulation.store.durable.nodes.count(where: \.isSpare) == 3, "\(why)")
        #expect(why.count { $0.contains("takes the spare") } == 1)
        #expect(simulation.nodes.allSatisfy { $0.leads.count <= 1 })
    }

    /// No group can be formed, for lack of space or of nodes that take replicas. A full group is no candidate at all.
    @Test(arguments: [false, true]) func whereNothingHelpsItIsSaidOnce(isFull: Bool) {
        let simulation = Self.cluster(seed: 45, .even(100, rate: 100), splits: ["k00050"])
        if isFull {
            for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1 << 20 }
        } else {
            simulation.operate(998, .setWeight(node: simulation.nodes[0].name, weight: 0))
        }
        simulation.run(for: .seconds(215))
        #expect(Self.operations(simulation).isEmpty)
        let told = Self.why(simulation).filter { $0.contains("split.hot takes no action") }
        #expect(told.count == 2, "two groups: \(told)")
        #expect(
            told.first?.contains("the least busy other group, 2, has 5,000") == !isFull, "\(told)")
        #expect(told.first?.contains("needs 3 live nodes") == true, "\(told)")
    }

    @Test func proposesAndAppliesOnDemand() throws {
        let simulation = Self.cluster(seed: 46, .even(40, rate: 100))
        configure(simulation, "split.hot", "propose")
        simulation.run(for: .seconds(120))
        let proposal = try #require(simulation.controller?.operations.open.first?.record)
        #expect(simulation.controller?.operations.open.count == 1)
        #expect(proposal.step == .proposed && proposal.origin == "split.hot")
        #expect(simulation.store.durable.shards.count == 1)
        // It survives the controller, and is not proposed twice.
        simulation.crashController()
        simulation.run(for: .seconds(120))
        #expect(simulation.controller?.operations.open.map(\.record.id) == [proposal.id])
        simulation.operate(1, .apply(proposal.id))
        simulation.run(for: .seconds(10))
        #expect(Self.operations(simulation).map(\.step) == [.done])
        #expect(simulation.rates() == [GroupID(1): 2_000, GroupID(2): 2_000])
        ControllerSimulationTests.expectConverged(simulation, "applied")
    }

    @Test(arguments: [RuleName.hotShard, .largeShard])
    func aWaitingProposalDoesNotBlockTheModeAuto(rule: RuleName) {
        let simulation = Self.cluster(
            seed: 46, rule == .hotShard ? .even(40, rate: 100) : .even(40, bytes: 2 << 30))
        configure(simulation, rule.rawValue, "propose")
        simulation.run(for: .seconds(40))
        #expect(Self.operations(simulation).map(\.step) == [.proposed])
        configure(simulation, rule.rawValue, "auto")
        simulation.run(for: .seconds(10))
        #expect(Self.operations(simulation).map(\.step) == [.cancelled, .done])
    }

    @Test func aProposalWithoutGroundsIsWithdrawn() throws {
        let simulation = Self.cluster(seed: 47, .even(40, rate: 100))
        configure(simulation, "split.hot", "propose")
        simulation.run(for: .seconds(40))
        #expect(simulation.controller?.operations.open.count == 1)
        simulation.traffic?.setRate(45)
        simulation.run(for: .seconds(20))
        #expect(simulation.controller?.operations.open.count == 1, "1,800 is no clear change")
        simulation.traffic?.setRate(30)
        simulation.run(for: .seconds(5))
        let record = try #require(Self.operations(simulation).first)
        #expect(record.step == .cancelled)
        #expect(Golden.mismatch(record.outcome, "withdrawn") == nil)
        simulation.traffic?.setRate(100)
        simulation.run(for: .seconds(40))
        #expect(simulation.controller?.operations.open.count == 1)
        configure(simulation, "split.hot", "off")
        simulation.run(for: .seconds(2))
        #expect(Self.operations(simulation).map(\.step) == [.cancelled, .cancelled])
    }

    @Test func whatAnOperatorStopsRests() throws {
        let simulation = Self.cluster(seed: 48, .even(40, rate: 100))
        simulation.holdsCopies = true
        simulation.run(for: .seconds(45))
        let operation = try #require(simulation.controller?.operations.open.first?.record)
        simulation.operate(1, .cancel(operation.id))
        simulation.holdsCopies = false
        simulation.run(for: .seconds(300))
        let after = Self.operations(simulation)
        #expect(after.map(\.step) == [.cancelled])
        let log = simulation.store.texts { $0.operation == operation.id }
        #expect(log.contains { $0.contains("split.hot will not retry this for 10m") })
        simulation.run(for: .seconds(400))
        #expect(Self.operations(simulation).count > 1, "ten minutes later it looks again")
    }

    @Test func aLargeShardIsCut() {
        let simulation = Self.cluster(seed: 49, .even(100, bytes: 1 << 30))
        simulation.run(for: .seconds(30))
        let operations = Self.operations(simulation)
        #expect(operations.map(\.kind) == [.split], "\(operations.map(\.reason))")
        #expect(operations.first?.origin == "split.large")
        #expect(Golden.mismatch(operations.first?.reason, "large shard") == nil)
        let shards = simulation.store.durable.shards
        #expect(shards.map(\.range.start) == [[], Bytes("k00050".utf8)])
        #expect(Set(shards.map(\.group)) == [GroupID(1), GroupID(2)])
        // The limit can be lowered at run time; then both halves are cut, and stay where they are.
        configure(simulation, "split.bytes", "30GiB")
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.shards.count == 4)
        #expect(
            Self.operations(simulation).dropFirst().allSatisfy { $0.work?.moving == ShardID.none })
        simulation.run(for: .seconds(120))
        #expect(Self.operations(simulation).count == 3)
        ControllerSimulationTests.expectConverged(simulation, "large")
    }
}
