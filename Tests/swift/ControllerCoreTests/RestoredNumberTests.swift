// Tables of a lost cluster keep their numbers, also at the second attempt.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct RestoredNumberTests {
    private static func cluster(seed: UInt64) -> ClusterSimulation {
        let simulation = ClusterSimulation(seed: seed)
        simulation.run(for: ClusterSimulation.upgradeTime)
        return simulation
    }

    private static func wanted(_ id: UInt32) -> RestoreRequest {
        let table = Table(
            id: TableID(id), name: "t\(id)", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        return RestoreRequest(
            records: ArchivedRecords(
                cluster: 5, table: table.id,
                recoveryPoint: Sequencer(time: 3, counter: 0, node: NodeID(1))),
            source: table, name: table.name, cuts: [], bytes: 1_000, keepsID: true)
    }

    private static func numbers(_ simulation: ClusterSimulation) -> [String: UInt32] {
        Dictionary(
            uniqueKeysWithValues: simulation.store.durable.tables.map { ($0.name, $0.id.rawValue) })
    }

    @Test func whatWasGivenUpCanBeRestoredAgain() throws {
        let simulation = Self.cluster(seed: 1)
        simulation.holdsCopies = true
        for id in [7, 9] as [UInt32] {
            simulation.operate(UInt64(id), .restoreTable(Self.wanted(id)))
            simulation.run(for: .seconds(1))
        }
        let first = try #require(
            simulation.store.durable.operations.first { $0.restore?.table == TableID(7) })
        simulation.operate(1, .cancel(first.id))
        simulation.run(for: .seconds(3))
        simulation.holdsCopies = false
        simulation.run(for: .seconds(8))
        #expect(Self.numbers(simulation) == ["t9": 9])
        simulation.operate(2, .restoreTable(Self.wanted(7)))
        simulation.run(for: .seconds(8))
        #expect(Self.numbers(simulation) == ["t7": 7, "t9": 9], "\(simulation.refusal(2))")
        // Others go on behind the highest.
        simulation.request(3, ControllerSimulationTests.create("new"))
        simulation.run(for: .seconds(2))
        #expect(Self.numbers(simulation)["new"] == 10)
    }

    /// One is tried by night, also while a lost cluster comes back.
    @Test func aDrillTakesNoNumberForGood() throws {
        let simulation = Self.cluster(seed: 2)
        simulation.operate(1, .restoreTable(Self.wanted(7)))
        simulation.run(for: .seconds(8))
        simulation.operate(2, .drill(table: "t7"))
        simulation.run(for: .seconds(8))
        #expect(Self.numbers(simulation) == ["t7": 7])
        simulation.operate(3, .restoreTable(Self.wanted(8)))
        simulation.run(for: .seconds(8))
        #expect(Self.numbers(simulation) == ["t7": 7, "t8": 8], "\(simulation.refusal(3))")
    }

    @Test func aNumberThatATableHadIsNotGivenAgain() {
        let simulation = Self.cluster(seed: 3)
        simulation.request(1, ControllerSimulationTests.create("own"))
        simulation.run(for: .seconds(1))
        let number = Self.numbers(simulation)["own"] ?? 0
        simulation.request(2, .drop(name: "own"))
        simulation.run(for: .seconds(3))
        simulation.operate(3, .restoreTable(Self.wanted(number)))
        simulation.run(for: .seconds(8))
        #expect(Self.numbers(simulation) == ["t\(number)": number + 1], "\(simulation.refusal(3))")
    }
}
