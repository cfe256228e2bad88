// What the controller does because data is large: copies in parallel, bounded groups, former copies kept for absent members.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import BalanceCore
@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LargeDataTests {
    private typealias Base = ShardOperationTests

    /// Four groups on three nodes. Spares have two disks, and the first one takes nothing in.
    private func stalledSpare(spares: Int = 1) -> ClusterSimulation {
        var options = Base.options(spares: spares)
        options.settings.groupsInitial = 4
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(4))
        simulation.fillGroups()
        simulation.nodes[3].isDeaf = true
        return simulation
    }

    @Test(arguments: [true, false])
    func eachDiskOfTheTargetReceivesOneGroup(isRepair: Bool) {
        let simulation = stalledSpare()
        if isRepair {
            simulation.crash(node: 1)
        } else {
            simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
        }
        simulation.run(for: .seconds(14))
        let parts = simulation.store.durable.operations.filter { $0.kind == .replaceReplica }
        #expect(parts.map(\.step) == [.catchingUp, .catchingUp])
        #expect(parts.map(\.new.disk) == [0, 1])
        simulation.nodes[3].isDeaf = false
        simulation.run(for: .seconds(6))
        #expect(simulation.nodes[3].replicas.count == 4)
        #expect(Set(Base.steps(simulation)) == [.done])
    }

    @Test(arguments: [4, 8, 1_000] as [UInt64])
    func partsThatAreCancelledTogetherReturnTheSpare(after milliseconds: UInt64) {
        let simulation = stalledSpare()
        simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
        simulation.run(for: .milliseconds(milliseconds))
        simulation.operate(2, .cancel(OperationID(1)))
        simulation.run(for: .seconds(3))
        #expect(Base.steps(simulation) == [.cancelled, .cancelled, .cancelled])
        #expect(simulation.store.durable.nodes.filter(\.isSpare).map(\.name) == ["node-4"])
    }

    @Test func partsThatLoseTheirSpareTakeTheSameOtherOne() {
        let simulation = stalledSpare(spares: 3)
        simulation.operate(1, .replace(node: "node-2", group: nil, with: "node-4"))
        simulation.run(for: .seconds(1))
        simulation.crash(node: 3)
        simulation.run(for: .seconds(9))
        #expect(simulation.nodes[4...].map(\.replicas.count).sorted() == [0, 2])
    }

    @Test func parallelPartsLeaveATurnForRepair() throws {
        var options = Base.options(nodes: 6, spares: 2)
        options.settings.groupsInitial = 4
        options.settings.replacementsMax = 2
        let simulation = ClusterSimulation(seed: 4, options)
        simulation.run(for: .seconds(4))
        simulation.nodes[6].isDeaf = true
        simulation.operate(1, .replace(node: "node-1", group: nil, with: "node-7"))
        let moving = Set(simulation.nodes[0].replicas.map(\.group))
        let victim = simulation.nodes[..<6].firstIndex {
            moving.isDisjoint(with: $0.replicas.map(\.group))
        }
        simulation.crash(node: try #require(victim))
        simulation.run(for: .seconds(18))
        #expect(Base.steps(simulation) == [.moving, .catchingUp, .catchingUp, .done, .done])
    }

    enum RepairEnd: CaseIterable { case completed, paused, completedAfterFailover }

    @Test(arguments: RepairEnd.allCases)
    func noReplicaMovesForBalanceUntilARepairEnds(end: RepairEnd) throws {
        var options = Base.options(nodes: 6, spares: 1)
        options.settings.groupsInitial = 4
        let simulation = ClusterSimulation(seed: 4, options)
        simulation.run(for: .seconds(4))
        simulation.operate(1, .configure(name: "rebalance.quiet", value: "1s"))
        func mayMoveAReplica() throws -> Bool {
            BalanceInput(try #require(simulation.controller).records, scope: .everything).snapshot
                .groups
                .contains(where: \.mayMoveReplica)
        }
        simulation.run(for: .seconds(15))
        #expect(try mayMoveAReplica())
        simulation.nodes[6].isDeaf = true
        simulation.crash(node: 0)
        simulation.run(for: .seconds(18))
        if end == .completedAfterFailover {
            simulation.crashController()
            simulation.run(for: .seconds(15))
        }
        #expect(try !mayMoveAReplica(), "\(Base.steps(simulation))")
        if end == .paused {
            for (index, repair) in simulation.store.durable.operations.enumerated() {
                simulation.operate(UInt64(2 + index), .pause(repair.id))
            }
        } else {
            simulation.nodes[6].isDeaf = false
        }
        simulation.run(for: .seconds(30))
        #expect(try mayMoveAReplica(), "\(Base.steps(simulation))")
    }

    @Test func aModerateLoadIsNotBalancedByCopiesDuringARepair() throws {
        let simulation = stalledSpare()
        func sustain() throws -> Nanoseconds {
            BalanceInput(try #require(simulation.controller).records, scope: .everything).snapshot
                .policy.rebalanceSustain
        }
        #expect(try sustain() < .seconds(3_600))
        simulation.crash(node: 1)
        simulation.run(for: .seconds(14))
        #expect(try sustain() > .seconds(86_400))
    }

    /// Disks of 1 TiB, and 600 GiB in the only shard of group 1.
    private func largeGroup(mode: String) -> ClusterSimulation {
        var options = Base.options()
        options.settings.allowsHandovers = false
        let simulation = Base.cluster(seed: 2, options)
        simulation.operate(1, .configure(name: "split.bytes", value: "1TiB"))
        simulation.operate(2, .configure(name: "split.large", value: mode))
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1_000 << 30 }
        simulation.run(for: .seconds(1))
        simulation.traffic = .even(60, bytes: 10 << 30)
        simulation.run(for: .seconds(8))
        return simulation
    }

    @Test func aLargeGroupGivesHalfAwayAndDoesNotGetItBack() throws {
        let simulation = largeGroup(mode: "auto")
        #expect(Base.steps(simulation) == [.done], "\(simulation.log.suffix(10))")
        #expect(simulation.bytes(of: GroupID(1)) == 300 << 30)
        #expect(simulation.controller?.largeGroups.isEmpty == true)
        simulation.operate(3, .merge(ShardID(1)))
        #expect(Golden.mismatch(simulation.refusal(3), "group size limit") == nil)
    }

    @Test(arguments: ["propose", "off"]) func aLargeGroupPreventsMerges(mode: String) throws {
        let controller = try #require(largeGroup(mode: mode).controller)
        let group = try #require(controller.shards[ShardID(1)]).group
        let obstacle = controller.rules.largeGroups.obstacle(
            toMergeIn: group, in: controller.records)
        #expect((obstacle != nil) == (mode == "propose"))
    }

    @Test func aLargeGroupGetsNoNewTableAndAProposalWhileItIsLarge() {
        let simulation = largeGroup(mode: "propose")
        #expect(Base.steps(simulation) == [.proposed])
        simulation.request(3, ControllerSimulationTests.create("u", splits: ["m"]))
        simulation.traffic = .even(60, bytes: 1 << 30)
        simulation.run(for: .seconds(3))
        #expect(Base.shards(simulation).map(\.group.rawValue) == [1, 2, 2, 2])
        #expect(Base.steps(simulation) == [.cancelled])
    }

    /// Shard 1 has 48 records of `bytes`. Nothing moves for balance.
    private func oneFullGroup(nodes: Int, bytes: UInt64, _ settings: [String: String] = [:])
        -> ClusterSimulation
    {
        let simulation = Base.cluster(seed: 2, Base.options(nodes: nodes))
        let all = settings.merging(["rebalance": "off", "split.quiet": "1s"]) { own, _ in own }
        for (index, (name, value)) in all.sorted(by: <).enumerated() {
            simulation.operate(UInt64(1 + index), .configure(name: name, value: value))
        }
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1_000 << 30 }
        simulation.run(for: .seconds(1))
        simulation.traffic = .even(48, bytes: bytes)
        simulation.run(for: .seconds(130))
        return simulation
    }

    @Test func aNodesDataIsDividedAmongGroupsWithoutACopy() {
        let simulation = oneFullGroup(nodes: 7, bytes: 1 << 30)
        let durable = simulation.store.durable
        let sizes = durable.groups.map { simulation.bytes(of: $0.group.id) }.filter { $0 > 0 }
        #expect(sizes == Array(repeating: 12 << 30, count: 4), "\(simulation.log.suffix(10))")
        #expect(durable.operations.allSatisfy { $0.step == .done && $0.work?.isHandover == true })
    }

    @Test(arguments: [(4, 1 << 30, "auto"), (7, 32 << 20, "auto"), (7, 1 << 30, "propose")])
    func aGroupStaysWholeIfItIsSmallOrHasNoOtherDisksOrNeedsApproval(
        nodes: Int, bytes: Int, mode: String
    ) {
        let simulation = oneFullGroup(nodes: nodes, bytes: UInt64(bytes), ["split.large": mode])
        #expect(Base.steps(simulation).isEmpty)
    }

    @Test func aTailGetsANewGroupWhenAllGroupsHaveTheirPartOfTheData() throws {
        var options = Base.options(nodes: 6, spares: 2)
        (options.settings.groupsInitial, options.settings.allowsHandovers) = (1, false)
        let simulation = orderedWrites(counts: [21], options)
        let durable = simulation.store.durable
        #expect(Base.steps(simulation) == [.done], "\(simulation.log.suffix(10))")
        #expect(simulation.bytes(of: GroupID(1)) == 20 << 30)
        let nodes = durable.groups.flatMap(\.group.placements).map(\.node)
        #expect(Set(nodes).count == 6 && durable.nodes.count(where: \.isSpare) == 2)
    }

    /// Shard 1 is written in key order. It has 20 records of 1 GiB at first, and then each of `counts`.
    private func orderedWrites(
        counts: [Int], mode: String = "auto", _ options: ClusterSimulation.Options = Base.options()
    ) -> ClusterSimulation {
        let simulation = Base.cluster(seed: 2, options)
        simulation.operate(1, .configure(name: "split.large", value: mode))
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1_000 << 30 }
        simulation.run(for: .seconds(1))
        for count in [20] + counts {
            var traffic = SimulatedTraffic.even(count, rate: 10, bytes: 1 << 30)
            traffic.isWriting = true
            traffic.isInOrder = true
            simulation.traffic = traffic
            simulation.run(for: .seconds(8))
        }
        return simulation
    }

    @Test func aLogIsCutOnceAtItsEndAndOnlyTheTailMoves() {
        let simulation = orderedWrites(counts: [21, 25])
        #expect(Base.steps(simulation) == [.done], "\(simulation.log.suffix(10))")
        let tail = Base.shards(simulation).first { $0.range.start == Bytes("k00020".utf8) }
        #expect(tail?.group == GroupID(2))
        #expect(simulation.bytes(of: GroupID(1)) == 20 << 30)
    }

    @Test func twoTailsInQuickSuccessionGoToDifferentGroups() {
        var options = Base.options()
        options.settings.groupsInitial = 4
        let simulation = Base.cluster(seed: 2, options)
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1_000 << 30 }
        simulation.run(for: .seconds(1))
        // The appended records are empty, so that the size of the first target does not show its tail.
        func log(_ prefix: String, appended: Int) -> [SimulatedTraffic.Key] {
            var keys = SimulatedTraffic.even(20 + appended, rate: 10, prefix: prefix).keys
            for index in 0..<20 { keys[index].bytes = 1 << 30 }
            return keys
        }
        for (first, second) in [(0, 0), (1, 0), (1, 1)] {
            simulation.traffic = SimulatedTraffic(
                keys: log("k", appended: first) + log("n", appended: second), isWriting: true,
                isInOrder: true)
            simulation.run(for: .seconds(8))
        }
        let targets = simulation.store.durable.operations.compactMap(\.work?.target)
        #expect(targets == [GroupID(3), GroupID(4)], "\(simulation.log.suffix(10))")
    }

    @Test func updatesInKeyOrderAreNotALog() {
        #expect(Base.steps(orderedWrites(counts: [20])).isEmpty)
    }

    @Test(arguments: ["propose", "off"]) func aTailIsCutOnlyInAutomaticMode(mode: String) {
        #expect(Base.steps(orderedWrites(counts: [21], mode: mode)).isEmpty)
    }

    @Test(arguments: [true, false])
    func aFormerCopyWaitsForAMemberThatMissedTheMove(hasMissed: Bool) throws {
        var options = Base.options()
        options.settings.releaseAfter = .seconds(2)
        options.settings.allowsHandovers = false
        let simulation = Base.cluster(seed: 3, options)
        let leader = try #require(simulation.nodes.firstIndex { $0.leads.contains(GroupID(2)) })
        if hasMissed { simulation.crash(node: leader) }
        simulation.run(for: .seconds(2))
        simulation.operate(1, .move(ShardID(1), to: .group(GroupID(2))))
        simulation.run(for: .seconds(1))
        #expect(Base.steps(simulation) == [.done])
        simulation.crash(node: leader)
        simulation.run(for: .seconds(15))
        #expect(simulation.store.durable.former.count == (hasMissed ? 1 : 0))
        simulation.run(for: .seconds(8))
        #expect(simulation.store.durable.former.isEmpty)
    }
}
