// Balancing keeps a table together while it serves transactions over several records.

import BalanceCore
import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct TransactionalTableTests {
    private func ask(_ simulation: ClusterSimulation, _ request: OperationRequest) {
        simulation.operate(UInt64(100 + simulation.operationResponses.count), request)
        simulation.run(for: .seconds(3))
    }

    /// One table with 6,000 requests/s and 40 GiB, all in one group. From format version 7, `ColocationTests` apply instead.
    private func cluster(cut: String? = nil, hasTransactions: Bool = true) -> ClusterSimulation {
        let simulation = HotShardTests.cluster(seed: 7, .even(40, bytes: 1 << 30), rate: nil) {
            $0.raisesLevels = false
        }
        if let cut {
            ask(simulation, .split(SplitRequest(table: "t", at: Bytes(cut.utf8), to: nil)))
        }
        simulation.traffic?.setRate(150)
        if hasTransactions { startTransactions(simulation) }
        return simulation
    }

    private func startTransactions(_ simulation: ClusterSimulation) {
        let tables = simulation.store.durable.shards.map(\.table)
        simulation.traffic?.transactionalTables = tables
    }

    private func automatic(_ simulation: ClusterSimulation) -> [OperationRecord] {
        simulation.store.durable.operations.filter { $0.rule != nil }
    }

    private func log(_ simulation: ClusterSimulation) -> Comment {
        "\(HotShardTests.why(simulation).joined(separator: "\n"))"
    }

    @Test(arguments: [nil, "k00020"] as [String?])
    func theOverloadIsReportedInsteadOfRelieved(cut: String?) {
        let simulation = cluster(cut: cut)
        simulation.run(for: .seconds(2))
        // As after a restart of the leader.
        simulation.traffic?.transactionalTables = []
        simulation.run(for: .seconds(40))
        let shards = simulation.store.durable.shards
        let obstacle = simulation.controller?.overloads.first?.obstacle
        #expect(shards.contains { obstacle == .transactions($0.id) }, log(simulation))
        ask(simulation, .rebalance)
        #expect(automatic(simulation).isEmpty, log(simulation))
        #expect(simulation.store.durable.shards == shards, log(simulation))
    }

    @Test(arguments: ["split.rate", "split.bytes", "operator"])
    func limitsAndOperatorsStillSplit(cause: String) {
        let simulation = cluster()
        simulation.run(for: .seconds(2))
        switch cause {
        case "split.rate": ask(simulation, .configure(name: cause, value: "4000"))
        case "split.bytes": ask(simulation, .configure(name: cause, value: "32GiB"))
        default:
            ask(simulation, .split(SplitRequest(table: "t", at: Bytes("k00020".utf8), to: .any)))
        }
        simulation.run(for: .seconds(60)) { simulation.store.durable.shards.count > 1 }
        #expect(simulation.store.durable.shards.count > 1, log(simulation))
    }

    @Test func aProposedSplitIsWithdrawn() {
        let simulation = cluster(hasTransactions: false)
        ask(simulation, .configure(name: "split.hot", value: "propose"))
        simulation.run(for: .seconds(60)) { !automatic(simulation).isEmpty }
        #expect(automatic(simulation).map(\.step) == [.proposed], log(simulation))
        startTransactions(simulation)
        simulation.run(for: .seconds(5))
        #expect(automatic(simulation).map(\.step) == [.cancelled], log(simulation))
    }

    @Test func aLeaderThatCannotReportTransactionsKeepsItsTablesTogether() {
        let simulation = cluster(hasTransactions: false)
        for highest in [FormatVersion.fifth, .sixth] {
            for id in simulation.nodes.map(\.id) {
                simulation.controller?.records.nodes.update(id) {
                    $0.formatVersions?.highest = highest.rawValue
                }
            }
            simulation.run(for: .seconds(60)) { !automatic(simulation).isEmpty }
            #expect(automatic(simulation).isEmpty == (highest == .fifth), log(simulation))
        }
    }
}
