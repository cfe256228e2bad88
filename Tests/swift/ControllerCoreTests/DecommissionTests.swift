// Decommissions against simulated nodes, with failovers at every stored step.

import FleetCore
import KVBase
import QuorumCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct DecommissionTests {
    /// Two groups on node-1 to node-3, and spares from node-4 to node-6.
    private func cluster() -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.spares = 3
        let simulation = ClusterSimulation(seed: 10, options)
        simulation.run(for: ClusterSimulation.upgradeTime + .seconds(4))
        return simulation
    }

    @discardableResult
    private func ask(_ request: OperationRequest, _ simulation: ClusterSimulation) throws
        -> OperationID
    {
        let number = UInt64(simulation.operationResponses.count + 1)
        simulation.operate(number, request)
        simulation.run(for: .seconds(2)) { simulation.operationResponses[RequestID(number)] != nil }
        return try #require(simulation.operationResponses[RequestID(number)]).get()
    }

    private func decommissions(_ simulation: ClusterSimulation) -> [OperationRecord] {
        simulation.store.durable.operations.filter { $0.kind == .decommission }
    }

    private func settle(_ simulation: ClusterSimulation) {
        simulation.run(for: .seconds(60)) {
            simulation.controller?.isActive == true
                && simulation.controller?.operations.open.isEmpty == true
        }
        simulation.run(for: .seconds(3))
    }

    private func members(_ simulation: ClusterSimulation) -> Set<String> {
        let ids = simulation.store.durable.groups.flatMap { $0.members.map(\.node) }
        return Set(simulation.nodes.filter { ids.contains($0.id) }.map(\.name))
    }

    private func expectRestored(_ simulation: ClusterSimulation, _ comment: Comment) {
        let state = simulation.store.durable
        #expect(state.weights.isEmpty && state.held.isEmpty, comment)
        #expect(state.nodes.first { $0.name == "node-4" }?.isSpare == true, comment)
    }

    /// Runs until the drain of the node has a part.
    private func runUntilCopying(from index: Int, _ simulation: ClusterSimulation) {
        simulation.run(for: .seconds(20)) {
            simulation.controller?.operations.open.contains {
                $0.record.kind == .replaceReplica
                    && $0.record.old.node == simulation.nodes[index].id
            } == true
        }
    }

    private let leaving = OperationRequest.decommission(nodes: ["node-1", "node-2", "node-4"])

    @Test func survivesAFailoverAtEveryStore() {
        let make = { cluster() }
        EveryMoment.crashController(storesMin: 10, in: make) { simulation in
            simulation.operate(1, leaving)
            settle(simulation)
        } checkModel: {
            #expect(decommissions($0).map(\.step) == [.done])
        } check: { simulation, comment in
            settle(simulation)
            guard !decommissions(simulation).isEmpty else {
                return expectRestored(simulation, comment)
            }
            #expect(decommissions(simulation).map(\.step) == [.done], comment)
            #expect(members(simulation) == ["node-3", "node-5", "node-6"], comment)
            let state = simulation.store.durable
            #expect(state.weights.map(\.1) == [0, 0, 0], comment)
            #expect(state.operations.count { $0.kind == .drain } == 2, comment)
        }
    }

    @Test func aCancellationSurvivesAFailoverAtEveryStore() {
        func copying() -> ClusterSimulation {
            let simulation = cluster()
            simulation.operate(1, leaving)
            runUntilCopying(from: 1, simulation)
            return simulation
        }
        EveryMoment.crashController(storesMin: 3, in: copying) { simulation in
            for record in decommissions(simulation) { simulation.operate(2, .cancel(record.id)) }
            settle(simulation)
        } checkModel: {
            #expect(decommissions($0).map(\.step) == [.cancelled])
        } check: { simulation, comment in
            settle(simulation)
            if decommissions(simulation).map(\.step) != [.done] {
                expectRestored(simulation, comment)
            }
        }
    }

    @Test func aPauseReachesTheCopiesAndARepeatedRequestJoins() throws {
        let simulation = cluster()
        let id = try ask(leaving, simulation)
        runUntilCopying(from: 0, simulation)
        try ask(.pause(id), simulation)
        simulation.crashController()
        simulation.run(for: .seconds(10))
        #expect(members(simulation).isSuperset(of: ["node-1", "node-2"]))
        #expect(try ask(leaving, simulation) == id)
        #expect(try ask(.decommission(nodes: ["node-2"]), simulation) == id)
        let overlap = #expect(throws: DatabaseError.self) {
            try ask(.decommission(nodes: ["node-2", "node-3"]), simulation)
        }
        #expect(overlap?.message.contains("kvctl ops resume \(id)") == true)
        // Alone it would be possible, but the two remaining spares are spoken for.
        #expect(throws: DatabaseError.self) {
            try ask(.decommission(nodes: ["node-3"]), simulation)
        }
        try ask(.resume(id), simulation)
        settle(simulation)
        #expect(members(simulation) == ["node-3", "node-5", "node-6"])
        try ask(leaving, simulation)
        settle(simulation)
        #expect(decommissions(simulation).map(\.step) == [.done, .done])
    }

    @Test func cancellingTheDrainCancelsTheDecommission() throws {
        let simulation = cluster()
        try ask(leaving, simulation)
        runUntilCopying(from: 0, simulation)
        let drain = try #require(simulation.controller?.operations.emptying(simulation.nodes[0].id))
        try ask(.cancel(drain.record.id), simulation)
        settle(simulation)
        #expect(decommissions(simulation).map(\.step) == [.cancelled])
        expectRestored(simulation, "cancelled drain")
    }

    @Test func emptiesANodeThatDiesMeanwhileAndTheOwnersOfAQuorumTable() throws {
        let simulation = cluster()
        simulation.request(
            100,
            .create(
                name: "q", partitioning: .hash(virtualRanges: 4), engine: .lsm, replicas: nil,
                splitPoints: [], ifMissing: false, acks: .majority, quorum: QuorumTableOptions()))
        simulation.run(for: .seconds(2))
        #expect(simulation.store.durable.groups.contains { !$0.group.isRaftGroup })
        try ask(leaving, simulation)
        runUntilCopying(from: 0, simulation)
        simulation.crash(node: 1)
        settle(simulation)
        #expect(decommissions(simulation).map(\.step) == [.done])
        #expect(members(simulation) == ["node-3", "node-5", "node-6"])
        #expect(simulation.violations == [])
    }

    @Test func aMetadataRestoreRollsItBack() throws {
        let simulation = cluster()
        try ask(leaving, simulation)
        runUntilCopying(from: 0, simulation)
        let older = simulation.store.snapshot
        simulation.loseControllers()
        _ = try simulation.rebuild(from: older)
        settle(simulation)
        let record = try #require(decommissions(simulation).first)
        #expect(record.step == .cancelled && record.outcome.contains("restore of the metadata"))
        expectRestored(simulation, "restored")
    }

    @Test func aRefusedRequestChangesNothing() {
        let simulation = cluster()
        for names in [[], ["node-1", "node-9"], ["node-1", "node-2", "node-4", "node-5"]] {
            #expect(throws: DatabaseError.self) { try ask(.decommission(nodes: names), simulation) }
        }
        #expect(decommissions(simulation).isEmpty)
        expectRestored(simulation, "refused")
    }
}
