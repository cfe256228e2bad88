// The controller's own leader transfers: how they are remembered, explained and proposed.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LeaderTransferTests {
    private let group = GroupID(1)

    // MARK: Order of messages

    enum Message: Sendable { case outcome, steppedDown, leads }

    /// Node 1 is asked to hand over to node 2. Returns the command's id too.
    private func asked() throws -> (ControllerBench, UInt64) {
        let bench = try ControllerBench.threeNodes {
            $0.nodeSuspectAfter = .seconds(60)
            $0.nodeDownAfter = .seconds(60)
        }
        bench.pass(.seconds(2))
        var effects = ControllerEffects()
        bench.controller.execute(
            Proposal(action: .transferLeader(group, to: NodeID(2)), reason: "as planned"),
            into: &effects)
        let command = try #require(bench.step(.tick).commands.last)
        #expect(bench.controller.leaderTransfers.isPending(group))
        return (bench, command.id)
    }

    private func report(_ bench: ControllerBench, node: UInt32, leads: Bool, term: UInt64 = 2) {
        bench.beat(
            UInt64(node), node: node,
            [ControllerBench.report(replica: node, leads: leads, term: term, last: (term, 11))])
    }

    private func answer(_ bench: ControllerBench, _ id: UInt64, _ error: DatabaseError? = nil) {
        let outcome = CommandOutcome(id: id, controllerTerm: bench.controller.term, error: error)
        bench.step(.outcomes(ConnectionID(1), [outcome]))
    }

    private func isSettled(_ bench: ControllerBench) -> Bool {
        bench.controller.leaderTransfers.isSettled(group, for: .seconds(2), now: bench.now)
    }

    private func change(_ bench: ControllerBench) throws -> Decision {
        bench.pass(.seconds(2))
        return try #require(
            bench.store.durable.decisions.last { $0.leaderChange?.from == "node-1" })
    }

    @Test(arguments: [
        [Message.outcome, .steppedDown, .leads], [.steppedDown, .outcome, .leads],
        [.outcome, .leads, .steppedDown], [.leads, .outcome, .steppedDown],
    ])
    func aTransferKeepsItsReasonAndIsNoUnrest(order: [Message]) throws {
        let (bench, command) = try asked()
        for message in order {
            switch message {
            case .outcome: answer(bench, command)
            case .steppedDown: report(bench, node: 1, leads: false)
            case .leads: report(bench, node: 2, leads: true)
            }
        }
        #expect(isSettled(bench) && bench.controller.leaderTransfers.pending.isEmpty)
        let change = try change(bench)
        #expect(change.event == .leadersChanged(from: "node-1", reason: "as planned"))
        #expect(change.group == GroupID(1) && change.text.hasPrefix("node-2 "))
    }

    @Test(arguments: [false, true])
    func anotherWinnerOrACrashIsNotTakenForTheTransfer(crashes: Bool) throws {
        let (bench, _) = try asked()
        if crashes { bench.step(.connectionClosed(ConnectionID(1))) }
        report(bench, node: crashes ? 2 : 3, leads: true)
        #expect(!isSettled(bench))
        #expect(try change(bench).leaderChange?.reason.contains("as planned") == false)
    }

    @Test func aFailureRightAfterATransferIsLoggedToo() throws {
        let (bench, _) = try asked()
        report(bench, node: 2, leads: true)
        report(bench, node: 2, leads: false)
        report(bench, node: 3, leads: true, term: 3)
        #expect(try change(bench).leaderChange?.reason == "as planned")
        #expect(
            bench.store.durable.decisions.contains {
                $0.event == .leadersChanged(from: "node-2", reason: "it stepped down")
                    && $0.group == GroupID(1) && $0.text.hasPrefix("node-3 ")
            })
    }

    @Test(arguments: [false, true])
    func aFailedTransferMakesItsGroupWait(isRefused: Bool) throws {
        let (bench, command) = try asked()
        if isRefused {
            answer(bench, command, DatabaseError(.unavailable, "no"))
        } else {
            bench.pass(.milliseconds(6_100))
        }
        #expect(!isSettled(bench) && bench.controller.leaderTransfers.pending.isEmpty)
    }

    // MARK: In a cluster

    private func cluster(groups: Int, _ options: ClusterSimulation.Options = .init())
        -> ClusterSimulation
    {
        var options = options
        options.settings.groupsInitial = groups
        let simulation = ClusterSimulation(seed: 5, options)
        simulation.run(for: .seconds(15))
        return simulation
    }

    @Test func leadersLeaveTogetherAndReturnASecondApart() {
        let simulation = cluster(groups: 18)
        simulation.operate(1, .maintenance(node: "node-1", for: .seconds(4)))
        simulation.run(for: .seconds(3))
        #expect(simulation.nodes[0].leads.isEmpty)
        simulation.run(for: .seconds(15)) { !simulation.nodes[0].leads.isEmpty }
        simulation.run(for: .seconds(7))
        #expect(simulation.nodes.map(\.leads.count) == [6, 6, 6])
        simulation.run(for: .seconds(30))
        let changes = simulation.store.durable.decisions.compactMap(\.leaderChange).filter {
            !$0.from.isEmpty
        }
        #expect(changes.count >= 3)
        for (from, reason) in changes {
            #expect(Golden.mismatch(reason, from == "node-1" ? "maintenance" : "rebalance") == nil)
        }
    }

    /// Lets `rebalance` ask twice for the same transfer. Returns the followers, the chosen one first.
    @discardableResult
    private func propose(in simulation: ClusterSimulation, mode: String) -> [(
        id: NodeID, name: String
    )] {
        simulation.operate(1, .configure(name: "rebalance", value: mode))
        simulation.run(for: .seconds(1))
        let followers = simulation.nodes.filter(\.leads.isEmpty).map { (id: $0.id, name: $0.name) }
        for _ in 0..<2 {
            var effects = ControllerEffects()
            simulation.controller?.execute(
                Proposal(
                    action: .transferLeader(group, to: followers[0].id), origin: .rebalance,
                    reason: "it is busy"), into: &effects)
            simulation.take(effects)
            simulation.run(for: .seconds(1))
        }
        return followers
    }

    @Test(arguments: ["auto", "off"]) func aTransferObeysTheModeOfItsRule(mode: String) {
        let simulation = cluster(groups: 1)
        let followers = propose(in: simulation, mode: mode)
        #expect((simulation.leader(of: group) == followers[0].id) == (mode == "auto"))
        #expect(simulation.store.durable.operations.isEmpty)
    }

    @Test func aProposedTransferWaitsUntilItIsApplied() throws {
        let simulation = cluster(groups: 1)
        try #require(simulation.controller?.formatVersion == .highest)
        let followers = propose(in: simulation, mode: "propose")
        #expect(simulation.store.durable.operations.map(\.step) == [.proposed])
        #expect(simulation.leader(of: group) != followers[0].id)
        simulation.operate(2, .apply(try #require(simulation.store.durable.operations.first).id))
        simulation.run(for: .seconds(2))
        #expect(simulation.store.durable.operations.map(\.step) == [.done])
        #expect(simulation.leader(of: group) == followers[0].id)
    }

    @Test func aProposedTransferIsWithdrawnWhenAnotherNodeLeads() {
        let simulation = cluster(groups: 1)
        let other = propose(in: simulation, mode: "propose")[1].name
        simulation.operate(2, .transfer(group, node: other))
        simulation.run(for: .seconds(3))
        #expect(
            Golden.mismatch(simulation.store.durable.operations.first?.outcome, "withdrawn") == nil)
    }
}
