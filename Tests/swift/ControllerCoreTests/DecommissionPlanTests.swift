// The check that precedes `kvctl node decommission`.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct DecommissionPlanTests {
    /// Two groups on node-1 to node-3; the spares follow from node-4.
    private func cluster(spares: Int) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = 3
        options.spares = spares
        let simulation = ClusterSimulation(seed: 10, options)
        simulation.run(for: .seconds(4))
        return simulation
    }

    private func plan(_ names: [String], _ simulation: ClusterSimulation) throws -> DecommissionPlan
    {
        let controller = try #require(simulation.controller)
        return try DecommissionPlan(names, in: controller.records, now: simulation.now)
    }

    private func expectRefusal(
        _ names: [String], _ simulation: ClusterSimulation, _ cause: String,
        code: ErrorCode = .refused
    ) {
        let error = #expect(throws: DatabaseError.self) { try plan(names, simulation) }
        #expect(error?.code == code, "\(names)")
        #expect(Golden.mismatch(error?.message, cause) == nil)
    }

    @Test func refusesMissingAndUnknownNames() {
        let simulation = cluster(spares: 1)
        expectRefusal([], simulation, "no names", code: .invalidRequest)
        expectRefusal(["node-1", "node-9"], simulation, "unknown node")
    }

    @Test func refusesWhenAReplicaHasNoTarget() throws {
        let simulation = cluster(spares: 1)
        #expect(try plan(["node-1"], simulation).moves.count == 2)
        // One spare cannot hold two replicas of a group.
        expectRefusal(["node-1", "node-2"], simulation, "one spare for two")
        expectRefusal(["node-1", "node-4"], simulation, "spare is leaving")
        simulation.crash(node: 3)
        simulation.run(for: .seconds(1))
        expectRefusal(["node-1"], simulation, "spare is down")
    }

    @Test func refusesAGroupWithoutQuorum() {
        let simulation = cluster(spares: 2)
        for index in 0..<2 { simulation.crash(node: index) }
        simulation.run(for: .seconds(1))
        expectRefusal(["node-1", "node-2"], simulation, "dead majority")
        expectRefusal(["node-3"], simulation, "last survivor")
    }

    @Test func listsEachNodeOnceAndDeadNodesFirst() throws {
        let simulation = cluster(spares: 2)
        let ids = simulation.nodes.map(\.id)
        simulation.crash(node: 4)
        simulation.run(for: .seconds(1))
        let result = try plan(["node-1", "node-5", "node-1"], simulation)
        #expect(result.nodes == [ids[4], ids[0]])
        #expect(result.moves.map(\.node) == [ids[3], ids[3]])
    }
}
