// Balancing by cost inside the controller: modes, holds and `kvctl cluster rebalance`. The scoreboard rates its results.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import BalanceCore
@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LoadBalanceTests {
    /// One shard with 9,600 requests/s and 96 MiB, on three nodes.
    private func busyShard(spares: Int = 0, _ settings: (String, String)...) -> ClusterSimulation {
        let simulation = HotShardTests.cluster(
            seed: 81, .even(96, rate: 100, bytes: 1 << 20), spares: spares, rate: nil
        ) { $0.settings.allowsHandovers = false }
        for (name, value) in settings { ask(simulation, .configure(name: name, value: value)) }
        return simulation
    }

    /// Like `busyShard`, with handovers. The load starts once the cluster is formed.
    private func upgraded(
        _ traffic: SimulatedTraffic = .even(96, rate: 100, bytes: 1 << 20),
        _ change: (inout ClusterSimulation.Options) -> Void = { _ in }
    ) -> ClusterSimulation {
        var idle = traffic
        idle.setRate(0)
        let simulation = HotShardTests.cluster(seed: 87, idle, rate: nil) { change(&$0) }
        simulation.traffic = traffic
        return simulation
    }

    /// Nine groups, of which the three that the first node leads have 400 requests/s each.
    private func busyLeaders() -> ClusterSimulation {
        let simulation = HotShardTests.cluster(
            seed: 82, .even(9), groups: 9, splits: (1..<9).map { "k0000\($0)" }, rate: nil)
        for (index, shard) in simulation.store.durable.shards.enumerated()
        where simulation.leader(of: shard.group) == simulation.nodes[0].id {
            simulation.traffic?.keys[index].rate = 400
        }
        #expect(rates(simulation) == [1_200, 0, 0])
        return simulation
    }

    private func ask(_ simulation: ClusterSimulation, _ request: OperationRequest) {
        simulation.operate(UInt64(100 + simulation.operationResponses.count), request)
        simulation.run(for: .milliseconds(100))
    }

    /// Requests per second that each node leads.
    private func rates(_ simulation: ClusterSimulation) -> [UInt64] {
        let rates = simulation.rates()
        return simulation.nodes.map { $0.leads.reduce(0) { $0 + rates[$1, default: 0] } }
    }

    private func why(_ simulation: ClusterSimulation) -> Comment {
        "\(rates(simulation))\n\(HotShardTests.why(simulation).joined(separator: "\n"))"
    }

    @Test func aBusyShardIsSpreadWithoutSparesOrNeedlessGroups() {
        let simulation = busyShard(spares: 2)
        simulation.run(for: .seconds(90))
        #expect(rates(simulation).allSatisfy { $0 <= 3_680 }, why(simulation))
        #expect(simulation.store.durable.groups.count == 3)
        #expect(simulation.store.durable.nodes.count(where: \.isSpare) == 2)
        #expect(
            HotShardTests.why(simulation).contains { $0.contains("met its prediction") },
            why(simulation))
        let done = HotShardTests.operations(simulation)
        #expect(done.allSatisfy { $0.origin == "split.hot" && $0.step == .done })
        simulation.crashController()
        simulation.run(for: .seconds(60))
        #expect(HotShardTests.operations(simulation) == done, why(simulation))
        ControllerSimulationTests.expectConverged(simulation, "spread")
    }

    @Test func aNodeThatUsesUpItsQuotaIsBusy() {
        var (traffic, vitals) = (
            SimulatedTraffic.even(96, rate: 100, bytes: 1 << 20), NodeVitals(cpu: 90)
        )
        (vitals.cpuLimit, vitals.quotaUse) = (150, 700)
        traffic.vitals = vitals
        let simulation = upgraded(traffic)
        ask(simulation, .configure(name: "balance.cpu.percent", value: "default"))
        simulation.run(for: .seconds(40))
        #expect(simulation.store.durable.shards.count > 1, why(simulation))
    }

    @Test(arguments: [false, true]) func aNodeThatIsDeniedCPUIsBusy(isQuotaVisible: Bool) {
        var (traffic, vitals) = (
            SimulatedTraffic.even(96, rate: 100, bytes: 1 << 20), NodeVitals(cpu: 50)
        )
        if isQuotaVisible { vitals.throttled = 950 } else { vitals.waiting = 900 }
        traffic.vitals = vitals
        let simulation = upgraded(traffic)
        ask(simulation, .configure(name: "balance.cpu.percent", value: "default"))
        simulation.run(for: .seconds(40))
        #expect(simulation.store.durable.shards.count > 1, why(simulation))
        #expect(simulation.controller?.overloads.isEmpty == false, why(simulation))
    }

    @Test func byDefaultOnlyAShortageOfCPUOrAnOperatorMovesData() {
        var traffic = SimulatedTraffic.even(96, rate: 100, bytes: 1 << 20)
        traffic.vitals = NodeVitals(cpu: 100)
        for isRequested in [false, true] {
            let simulation = upgraded(traffic)
            ask(simulation, .configure(name: "balance.cpu.percent", value: "default"))
            simulation.run(for: .seconds(40))
            #expect(HotShardTests.operations(simulation).isEmpty, why(simulation))
            #expect(simulation.controller?.overloads == [])
            if isRequested {
                ask(simulation, .rebalance)
            } else {
                simulation.traffic?.vitals?.cpu = 600
            }
            simulation.run(for: .seconds(20))
            #expect(simulation.store.durable.shards.count > 1, why(simulation))
        }
    }

    @Test func aNewControllerClosesThePredictionAndGoesOn() {
        let simulation = upgraded()
        simulation.run(for: .seconds(30)) { !HotShardTests.operations(simulation).isEmpty }
        simulation.crashController()
        simulation.run(for: .seconds(120))
        let checks = simulation.store.durable.decisions.compactMap(\.check)
        #expect(
            checks.map(\.verdict) == [.pending, .inconclusive, .pending, .met], why(simulation))
        #expect(Set(checks.map(\.id)).count == 2)
        #expect(rates(simulation).allSatisfy { $0 <= 3_680 }, why(simulation))
    }

    @Test func aNewControllerKeepsWithinTheBudget() {
        let simulation = busyShard(("balance.budget", "40MiB"))
        simulation.traffic?.sizesCopies = true
        simulation.run(for: .seconds(30))
        let started = HotShardTests.operations(simulation).count
        simulation.crashController()
        simulation.run(for: .seconds(60))
        #expect(HotShardTests.operations(simulation).count == started, why(simulation))
        // The size of a piece is estimated, so the budget may be exceeded by a record of 1 MiB.
        let stayed = simulation.rates()[GroupID(1), default: 0] / 100
        #expect((55..<96).contains(stayed), why(simulation))
        #expect(simulation.controller?.overloads.first?.obstacle == .budget, why(simulation))
    }

    @Test(arguments: ["saturated", "reads", "split.rate", "rebalance"])
    func writesOnOneHostStayTogether(until change: String) {
        var traffic = SimulatedTraffic.even(96, rate: 100, bytes: 1 << 20)
        (traffic.isWriting, traffic.vitals) = (true, NodeVitals(cpu: 600))
        let simulation = upgraded(traffic) {
            $0.hosts = ["127.0.0.1", "127.0.0.1", "127.0.0.2"]
        }
        simulation.run(for: .seconds(25))
        #expect(HotShardTests.operations(simulation).isEmpty, why(simulation))
        #expect(simulation.controller?.overloads.map(\.obstacle) == [.sharedHost])
        switch change {
        case "saturated": simulation.traffic?.vitals?.cpu = 950
        case "reads": simulation.traffic?.isWriting = false
        case "split.rate": ask(simulation, .configure(name: change, value: "5000"))
        default: ask(simulation, .rebalance)
        }
        simulation.run(for: .seconds(60)) { simulation.store.durable.shards.count > 1 }
        #expect(simulation.store.durable.shards.count > 1, why(simulation))
    }

    @Test func busyLeadersAreTransferredAndStay() {
        let simulation = busyLeaders()
        for _ in 0..<3 {
            simulation.run(for: .seconds(25))
            #expect(rates(simulation) == [400, 400, 400], why(simulation))
        }
        #expect(HotShardTests.operations(simulation).isEmpty)
    }

    @Test func aNodeWithoutWeightIsStillRelieved() {
        let simulation = busyLeaders()
        ask(simulation, .setWeight(node: simulation.nodes[0].name, weight: 0))
        simulation.run(for: .seconds(30))
        #expect(rates(simulation) == [400, 400, 400], why(simulation))
    }

    @Test func aLeaderStaysWhereTheOperatorPutIt() throws {
        let simulation = HotShardTests.cluster(
            seed: 83, .even(2, rate: 400), splits: ["k00001"], rate: nil)
        ask(simulation, .configure(name: "hold.transfer", value: "40s"))
        let idle = try #require(simulation.nodes.first { $0.leads.isEmpty })
        for group in [GroupID(1), GroupID(2)] {
            ask(simulation, .transfer(group, node: idle.name))
        }
        simulation.run(for: .seconds(35))
        #expect(rates(simulation).max() == 800, why(simulation))
        simulation.run(for: .seconds(30))
        #expect(rates(simulation).max() == 400, why(simulation))
    }

    @Test(arguments: [
        ("split.hot", "off", Obstacle?.some(.modeOff)), ("balance.budget", "1MiB", .budget),
        ("split.sustain", "10m", nil), ("split.rate", "10000", nil),
    ])
    func aSettingPreventsCopies(name: String, value: String, obstacle: Obstacle?) {
        let simulation = busyShard((name, value))
        simulation.run(for: .seconds(50))
        #expect(HotShardTests.operations(simulation).isEmpty, why(simulation))
        #expect(simulation.controller?.overloads.first?.obstacle == obstacle)
        ask(simulation, .configure(name: name, value: "default"))
        simulation.run(for: .seconds(20))
        #expect(rates(simulation).allSatisfy { $0 < 9_600 }, why(simulation))
    }

    @Test func stepsAreProposedAppliedAndWithdrawn() throws {
        let simulation = busyShard(("split.hot", "propose"))
        simulation.run(for: .seconds(45))
        #expect(HotShardTests.operations(simulation).map(\.step) == [.proposed], why(simulation))
        ask(simulation, .apply(try #require(HotShardTests.operations(simulation).first).id))
        simulation.run(for: .seconds(45))
        #expect(
            HotShardTests.operations(simulation).map(\.step) == [.done, .proposed], why(simulation))
        simulation.traffic?.setRate(0)
        simulation.run(for: .seconds(90))
        #expect(
            HotShardTests.operations(simulation).map(\.step) == [.done, .cancelled], why(simulation)
        )
    }

    @Test func aCancelledStepIsNotRepeated() throws {
        let simulation = busyShard(("split.hot", "propose"))
        simulation.run(for: .seconds(25))
        ask(simulation, .cancel(try #require(HotShardTests.operations(simulation).first).id))
        ask(simulation, .configure(name: "split.hot", value: "auto"))
        simulation.run(for: .seconds(40))
        #expect(HotShardTests.operations(simulation).count == 1, why(simulation))
        #expect(simulation.controller?.overloads.map(\.obstacle) == [.held(ShardID(1))])
    }

    @Test func simultaneousCopiesShareTheRoomOfADisk() throws {
        let simulation = HotShardTests.cluster(seed: 85, .even(2), rate: nil)
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 400 << 30 }
        simulation.run(for: .seconds(2))
        let controller = try #require(simulation.controller)
        var plan = try controller.records.shardPlanner.plan(
            moveOf: ShardID(1), to: .found(GroupID(2)), now: controller.now)
        plan.work.bytes = 200 << 30
        var admission = StepAdmission()
        try admission.admit(.shard(plan, reason: ""), isRelief: true, in: controller.records)
        #expect(throws: DatabaseError.self) {
            try admission.admit(.shard(plan, reason: ""), isRelief: true, in: controller.records)
        }
    }

    @Test(arguments: [(0, ""), (1_200, ", in 1,200 requests/s")])
    func aStepSaysHowMuchCostItShifts(requests: Int, suffix: String) throws {
        let simulation = HotShardTests.cluster(seed: 85, .even(2), rate: nil)
        simulation.run(for: .seconds(2))
        let controller = try #require(simulation.controller)
        let step = GoalStep(
            goal: .cost, action: .moveShard(ShardID(1), to: .group(GroupID(2))), group: GroupID(1),
            load: Load(leader: 200_000, follower: 0, requests: requests),
            relieved: NodeLoad(id: NodeID(1), cost: 500_000, imbalance: 3_000))
        var grounds: String?
        if case .shard(let plan, _) = try controller.records.plan(step) {
            grounds = plan.grounds
        }
        #expect(grounds == "this shifts about 40 % of the node's load" + suffix)
    }

    @Test(arguments: [false, true]) func bytesAreEvenedOut(isRequested: Bool) throws {
        let simulation = HotShardTests.cluster(
            seed: 89, .even(6), splits: (1..<6).map { "k0000\($0)" }, rate: nil)
        for (index, shard) in simulation.store.durable.shards.enumerated() {
            simulation.traffic?.keys[index].bytes = shard.group == GroupID(1) ? 22 << 30 : 1 << 30
        }
        simulation.run(for: .seconds(15))
        if isRequested {
            let plan = try #require(
                try simulation.controller?.records.rebalancePlanner.planRebalance(
                    now: simulation.now))
            #expect(plan.after.groups.map(\.bytes) == [44 << 30, 25 << 30])
            ask(simulation, .rebalance)
        }
        simulation.run(for: .seconds(isRequested ? 20 : 70))
        let moves = HotShardTests.operations(simulation).filter { $0.kind == .move }
        #expect(moves.map(\.step) == [.done], why(simulation))
        #expect(
            moves.first?.reason.contains("group 1 holds 66.0 GiB, group 2 3.0 GiB; shard") == true)
    }

    @Test func aSingleKeyIsNotTakenForHalfOfItsShard() throws {
        let simulation = HotShardTests.cluster(seed: 88, .even(100, bytes: 1 << 20), rate: nil)
        simulation.run(for: .seconds(3))
        // No more sizes are reported.
        simulation.traffic = nil
        for key in ["k00060\0", "k00060"] {
            ask(
                simulation,
                .split(SplitRequest(table: "t", shard: ShardID(1), at: Bytes(key.utf8), to: nil)))
            simulation.run(for: .seconds(2))
        }
        let size = try #require(simulation.controller?.shards.size(of: ShardID(3)))
        #expect((1..<3 << 20).contains(size.bytes))
    }

    @Test func aNewGroupIsLedByTheChosenNode() {
        // Left to itself, the controller would nominate the node that leads nothing.
        let simulation = HotShardTests.cluster(seed: 84, .even(2), rate: nil)
        ask(simulation, .move(ShardID(1), to: .newOn([NodeID(2)])))
        simulation.run(for: .seconds(2))
        #expect(simulation.nodes.first { $0.id == NodeID(2) }?.leads.count == 2, why(simulation))
    }

    @Test func aRebalanceMakesNoSecondZoneCritical() throws {
        let simulation = HotShardTests.cluster(seed: 86, .even(2), nodes: 5, groups: 4) {
            $0.zones = ["a", "b", "c", "b", "a"]
        }
        for request in [
            OperationRequest.replace(node: "node-5", group: nil, with: nil),
            .replace(node: "node-3", group: nil, with: nil), .endDrain(node: "node-5"), .rebalance,
        ] {
            ask(simulation, request)
            simulation.run(for: .seconds(20))
        }
        let controller = try #require(simulation.controller)
        let risks = FailureDomains(controller.nodes).risks(in: controller.groups)
        #expect(risks.map(\.domain.name) == ["b"], why(simulation))
        #expect(controller.nodes.named("node-5")?.replicas == 2, why(simulation))
    }

    @Test func aRequestedRebalanceTransfersBusyLeaders() throws {
        let simulation = busyLeaders()
        ask(simulation, .configure(name: "rebalance", value: "off"))
        simulation.run(for: .seconds(25))
        #expect(rates(simulation) == [1_200, 0, 0], why(simulation))
        let plan = try #require(
            try simulation.controller?.records.rebalancePlanner.planRebalance(now: simulation.now))
        #expect(plan.after.nodes.map(\.operations) == [400, 400, 400])
        ask(simulation, .rebalance)
        simulation.run(for: .seconds(60))
        #expect(rates(simulation) == [400, 400, 400], why(simulation))
        #expect(HotShardTests.operations(simulation).allSatisfy { $0.step == .done })
    }

    @Test func aRequestedRebalanceSplitsAndFormsGroups() throws {
        let simulation = busyShard(
            ("split.hot", "off"), ("rebalance", "off"), ("split.sustain", "1h"))
        simulation.run(for: .seconds(10))
        #expect(
            (try? simulation.controller?.records.rebalancePlanner.planRebalance(now: simulation.now))
                == nil)
        ask(simulation, .configure(name: "split.hot", value: "auto"))
        let plan = try #require(
            try simulation.controller?.records.rebalancePlanner.planRebalance(now: simulation.now))
        #expect(plan.steps.count > 1)
        #expect(plan.bytes == plan.before.groups[0].bytes - plan.after.groups[0].bytes)
        ask(simulation, .rebalance)
        simulation.run(for: .seconds(90))
        #expect(rates(simulation).allSatisfy { $0 <= 3_680 }, why(simulation))
        #expect(HotShardTests.operations(simulation).allSatisfy { $0.step == .done })
        ControllerSimulationTests.expectConverged(simulation, "requested")
    }
}
