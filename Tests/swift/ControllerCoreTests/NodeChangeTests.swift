// Weights, the spare pool, nodes that are forgotten, and maintenance.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct NodeChangeTests {
    private func options(nodes: Int = 3, spares: Int = 1) -> ClusterSimulation.Options {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = spares
        return options
    }

    private func succeeded(_ simulation: ClusterSimulation, _ number: UInt64) -> Bool {
        if case .success = simulation.operationResponses[RequestID(number)] { true } else { false }
    }

    private func placed(_ simulation: ClusterSimulation, on index: Int) -> Int {
        let id = simulation.nodes[index].id
        return simulation.store.durable.groups.count { record in
            record.group.placements.contains { $0.node == id }
        }
    }

    private func status(_ simulation: ClusterSimulation, _ index: Int) -> NodeStatus? {
        simulation.controller?.nodes[simulation.nodes[index].id]
    }

    @Test func aNodeOfWeightZeroTakesNothing() {
        let simulation = ClusterSimulation(seed: 31, options(spares: 2))
        simulation.run(for: .seconds(4))
        simulation.operate(1, .setWeight(node: "node-4", weight: 0))
        simulation.operate(2, .setWeight(node: "node-5", weight: 101))
        #expect(simulation.refusal(2).contains("from 0 to 100"))
        simulation.run(for: .seconds(1))
        simulation.crashController()
        simulation.run(for: .seconds(4))
        #expect(status(simulation, 3)?.weight == 0)
        simulation.operate(3, .replace(node: "node-1", group: nil, with: nil))
        simulation.run(for: .seconds(8))
        #expect(placed(simulation, on: 3) == 0)
        #expect(placed(simulation, on: 4) == 2)
        simulation.operate(4, .setWeight(node: "node-4", weight: 10))
        simulation.run(for: .seconds(1))
        #expect(simulation.store.durable.weights.isEmpty)
        ControllerSimulationTests.expectConverged(simulation, "weights")
    }

    @Test func aNodeThatNobodyCanEmptySaysSo() {
        let simulation = ClusterSimulation(seed: 40, options(spares: 0))
        simulation.run(for: .seconds(4))
        simulation.operate(1, .setWeight(node: "node-3", weight: 0))
        simulation.run(for: .seconds(1))
        let why = simulation.store.texts {
            $0.event == .weightChanged(node: "node-3", from: 10, to: 0)
        }
        #expect(Golden.mismatch(why, "weight 0 without a target") == nil)
    }

    @Test func anEmptyNodeBecomesASpareAgain() {
        let simulation = ClusterSimulation(seed: 32, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .setSpare(node: "node-1", true))
        #expect(simulation.refusal(1).contains("holds 2 replicas"))
        #expect(simulation.refusal(1).contains("kvctl node drain node-1"))
        simulation.operate(2, .setSpare(node: "node-4", true))
        #expect(Golden.mismatch(simulation.refusal(2), "already a spare") == nil)
        simulation.operate(3, .replace(node: "node-1", group: nil, with: nil))
        simulation.run(for: .milliseconds(20))
        simulation.operate(4, .setSpare(node: "node-1", true))
        #expect(simulation.refusal(4).contains("holds 2 replicas"))
        simulation.run(for: .seconds(8))
        #expect(status(simulation, 0)?.isHeld == true)
        simulation.operate(5, .setSpare(node: "node-1", true))
        simulation.run(for: .seconds(1))
        #expect(succeeded(simulation, 5))
        #expect(simulation.store.durable.held == [])
        #expect(status(simulation, 0)?.stateName == "spare")
        simulation.operate(6, .replace(node: "node-2", group: nil, with: nil))
        simulation.run(for: .seconds(8))
        #expect(placed(simulation, on: 0) == 2)
        simulation.operate(7, .setSpare(node: "node-2", true))
        simulation.run(for: .seconds(1))
        simulation.operate(8, .setSpare(node: "node-2", false))
        simulation.run(for: .seconds(1))
        #expect(status(simulation, 1)?.isEligible == true)
        ControllerSimulationTests.expectConverged(simulation, "spare again")
    }

    @Test func forgetsADeadEmptyNode() {
        let simulation = ClusterSimulation(seed: 33, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .removeNode("node-2"))
        #expect(Golden.mismatch(simulation.refusal(1), "remove with replicas") == nil)
        simulation.operate(2, .removeNode("node-4"))
        #expect(Golden.mismatch(simulation.refusal(2), "remove while running") == nil)
        simulation.crash(node: 1)
        simulation.run(for: .seconds(20))
        #expect(placed(simulation, on: 1) == 0)
        let id = simulation.nodes[1].id
        simulation.operate(3, .removeNode("node-2"))
        simulation.run(for: .seconds(1))
        #expect(succeeded(simulation, 3))
        #expect(simulation.controller?.nodes[id] == nil)
        #expect(!simulation.store.durable.nodes.contains { $0.id == id })
        #expect(!simulation.store.durable.retired.contains { $0.node == id })
        #expect(simulation.follower.nodes.count == 3)
        // It comes back and is fenced, until it is wiped.
        simulation.start(node: 1)
        simulation.run(for: .seconds(3))
        #expect(simulation.controller?.nodes[id] == nil)
        simulation.wipe(node: 1)
        simulation.start(node: 1)
        simulation.run(for: .seconds(3))
        #expect(simulation.nodes[1].id != id && simulation.nodes[1].id != .none)
        #expect(simulation.violations == [])
    }

    @Test func repairLeavesANodeInMaintenanceAlone() {
        let simulation = ClusterSimulation(seed: 34, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .maintenance(node: "node-1", for: .seconds(60)))
        simulation.run(for: .seconds(5))
        #expect(succeeded(simulation, 1))
        #expect(simulation.nodes[0].leads.isEmpty, "its leaders leave")
        #expect(status(simulation, 0)?.stateName == "maintenance")
        // The other two must stay.
        simulation.operate(2, .maintenance(node: "node-2", for: .seconds(60)))
        #expect(Golden.mismatch(simulation.refusal(2), "second maintenance") == nil)
        simulation.crash(node: 0)
        simulation.run(for: .seconds(10))
        simulation.crashController()
        simulation.run(for: .seconds(40))
        #expect(simulation.store.durable.operations.isEmpty)
        // The lease ends by itself, and the node is still away.
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.maintenances.isEmpty)
        #expect(simulation.store.durable.operations.count { $0.step == .done } == 2)
        #expect(
            simulation.store.events.contains(
                .maintenanceEnded(node: "node-1", reason: "the maintenance window expired")))
    }

    /// Its disk was exchanged: what it held will not come back.
    @Test func aMaintenanceEndsWhenItsNodeComesBackWiped() {
        let simulation = ClusterSimulation(seed: 34, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .maintenance(node: "node-1", for: .seconds(3_600)))
        simulation.run(for: .seconds(5))
        simulation.wipe(node: 0)
        simulation.start(node: 0)
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.maintenances.isEmpty)
        #expect(simulation.store.durable.operations.count { $0.step == .done } == 2)
        let why = simulation.store.durable.decisions.map(\.text)
        #expect(!why.contains { $0.contains("skipped node-1~") })
    }

    @Test func ofTwoOperatorsInTheSameMomentOneIsRefused() {
        let simulation = ClusterSimulation(seed: 36, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .maintenance(node: "node-1", for: .seconds(600)))
        simulation.operate(2, .maintenance(node: "node-2", for: .seconds(600)))
        #expect(Golden.mismatch(simulation.refusal(2), "overlapping maintenance") == nil)
        // It ends and begins again before either is stored.
        simulation.operate(3, .endMaintenance(node: "node-1"))
        simulation.operate(4, .maintenance(node: "node-1", for: .seconds(600)))
        for _ in 0..<200 {
            #expect(status(simulation, 0)?.isInMaintenance == true)
            simulation.run(for: .microseconds(100))
        }
        #expect([1, 3, 4].allSatisfy { succeeded(simulation, $0) })
        #expect(simulation.store.durable.maintenances.map(\.0) == [simulation.nodes[0].id])
    }

    private static let hour: UInt64 = 3_600_000

    /// The seconds after which a maintenance of two minutes ends, when after a quarter of a minute the wall clock
    /// becomes another one.
    private func lasts(seed: UInt64, _ change: (ClusterSimulation) -> Void) -> UInt64 {
        let simulation = ClusterSimulation(seed: seed, options())
        simulation.clockOrigin += Self.hour
        simulation.run(for: .seconds(4))
        simulation.operate(1, .maintenance(node: "node-1", for: .seconds(120)))
        let start = simulation.now
        simulation.run(for: .seconds(15))
        change(simulation)
        simulation.run(for: .seconds(200)) {
            status(simulation, 0)?.isInMaintenance == false
        }
        #expect(simulation.store.durable.operations.isEmpty && simulation.violations == [])
        return (simulation.now - start).count / 1_000_000_000
    }

    @Test(arguments: [0, hour - 20_000, hour, 2 * hour])
    func aClockThatWasSetNeitherEndsAMaintenanceNorDrawsItOut(ahead: UInt64) {
        func set(_ simulation: ClusterSimulation) {
            simulation.clockOrigin = simulation.clockOrigin - Self.hour + ahead
        }
        let atOnce = lasts(seed: 37) { simulation in
            set(simulation)
            simulation.sendClock()
        }
        #expect(120...121 ~= atOnce)
        let andLater = lasts(seed: 37) { simulation in
            set(simulation)
            simulation.sendClock()
            simulation.run(for: .seconds(15))
            simulation.crashController()
        }
        #expect(119...121 ~= andLater)
        let withAnother = lasts(seed: 38) { simulation in
            set(simulation)
            simulation.crashController()
        }
        // Less than a minute is not told from time that has passed.
        #expect((ahead == Self.hour - 20_000 ? 139...142 : 119...133) ~= withAnother)
    }

    /// Controllers of the first release store when it ends, and nothing else.
    @Test func whatTheFirstReleaseStoredGoesByTheWallClock() {
        let seconds = lasts(seed: 39) { simulation in
            var transaction = MetadataTransaction()
            transaction.changes = [.delete(key: ClockCheckpoint.key)]
            _ = simulation.store.commit(transaction)
            simulation.clockOrigin += 60_000
            simulation.crashController()
        }
        #expect(59...62 ~= seconds)
    }

    @Test func maintenanceEndsOnDemand() {
        let simulation = ClusterSimulation(seed: 35, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .endMaintenance(node: "node-1"))
        #expect(Golden.mismatch(simulation.refusal(1), "not in maintenance") == nil)
        simulation.operate(2, .maintenance(node: "node-1", for: .milliseconds(5)))
        #expect(Golden.mismatch(simulation.refusal(2), "invalid duration") == nil)
        simulation.operate(3, .maintenance(node: "node-1", for: .seconds(3_600)))
        simulation.run(for: .seconds(30))
        #expect(simulation.nodes[0].leads.isEmpty, "the balance of leaders does not send any back")
        simulation.operate(4, .endMaintenance(node: "node-1"))
        simulation.run(for: .seconds(1))
        #expect(succeeded(simulation, 4))
        #expect(simulation.store.durable.maintenances.isEmpty)
        #expect(status(simulation, 0)?.isInMaintenance == false)
        ControllerSimulationTests.expectConverged(simulation, "maintenance")
    }
}
