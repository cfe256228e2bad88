// A node in trouble holds up the balancing of its own groups only.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct RebalanceObstacleTests {
    enum Trouble: CaseIterable, Sendable { case dead, ill, flapping, maintenance }

    /// The last node is a spare.
    private func cluster(nodes: Int, groups: Int) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = 1
        options.settings.groupsInitial = groups
        options.tickInterval = .milliseconds(100)
        let simulation = ClusterSimulation(seed: 9, options)
        simulation.run(for: .seconds(5))
        simulation.operate(1, .configure(name: "repair", value: "off"))
        simulation.operate(2, .configure(name: "rebalance.quiet", value: "10s"))
        return simulation
    }

    /// Puts the spare into service, while node 1 has the trouble for 56 s.
    private func grow(_ simulation: ClusterSimulation, during trouble: Trouble) {
        if trouble == .dead { simulation.crash(node: 0) }
        if trouble == .ill { simulation.faults[0].loopDelay = .seconds(2) }
        if trouble == .maintenance {
            simulation.operate(3, .maintenance(node: "node-1", for: .seconds(600)))
        }
        simulation.operate(4, .setSpare(node: simulation.nodes.last?.name ?? "", false))
        for _ in 0..<8 {
            if trouble == .flapping { simulation.crash(node: 0) }
            simulation.run(for: .seconds(1))
            if trouble == .flapping { simulation.start(node: 0) }
            simulation.run(for: .seconds(6))
        }
    }

    private func log(_ simulation: ClusterSimulation) -> [String] {
        simulation.store.durable.decisions.map(\.text)
    }

    @Test(arguments: Trouble.allCases) func otherGroupsAreBalanced(trouble: Trouble) throws {
        let simulation = cluster(nodes: 6, groups: 12)
        let affected = try #require(simulation.controller?.nodes[simulation.nodes[0].id]).groups
        grow(simulation, during: trouble)
        let moves = simulation.store.durable.operations.filter { $0.rule == .rebalance }
        #expect(moves.count { $0.step == .done } >= 2, "\(log(simulation))")
        for move in moves where affected.contains(move.group) {
            #expect(trouble == .flapping && move.old.node == simulation.nodes[0].id)
        }
        #expect(simulation.nodes.last?.leads.isEmpty == false, "\(log(simulation))")
    }

    @Test func aFlappingNodeInEveryGroupGivesItsOwnReplicasAway() {
        let simulation = cluster(nodes: 3, groups: 4)
        grow(simulation, during: .flapping)
        let sources = simulation.store.durable.operations.map(\.old.node)
        #expect(Set(sources) == [simulation.nodes[0].id], "\(log(simulation))")
    }

    @Test(arguments: [Trouble.dead, .ill, .maintenance])
    func theLogNamesTheNodeThatIsWaitedFor(trouble: Trouble) {
        let simulation = cluster(nodes: 3, groups: 4)
        grow(simulation, during: trouble)
        #expect(simulation.store.durable.operations.isEmpty)
        let waits = log(simulation).filter { $0.hasPrefix("rebalance waits: ") }
        #expect((1...3).contains(waits.count), "\(log(simulation))")
        #expect(waits.last?.contains(", but node-1 ") == true, "\(waits)")
    }

    @Test func nothingIsCopiedInAnOutageThatStopsRepair() {
        let simulation = cluster(nodes: 12, groups: 12)
        simulation.operate(5, .configure(name: "repair", value: "auto"))
        simulation.operate(6, .configure(name: "repair.lost.max", value: "10"))
        for node in 1...3 { simulation.crash(node: node) }
        simulation.run(for: .seconds(20))
        grow(simulation, during: .dead)
        #expect(simulation.controller?.repairWait != nil)
        #expect(simulation.store.durable.operations.isEmpty, "\(log(simulation))")
    }
}
