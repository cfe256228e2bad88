import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct DecommissionReportTests {
    @Test func aDecommissionWhoseDrainRunsIsNotBlocked() throws {
        var options = ClusterSimulation.Options()
        options.spares = 1
        let cluster = ClusterSimulation(seed: 10, options)
        cluster.run(for: .seconds(10))
        cluster.operate(1, .decommission(nodes: ["node-1"]))
        func draining() -> OperationID? {
            cluster.controller?.operations.open.first { $0.note.hasPrefix("draining") }?.record.id
        }
        cluster.run(for: .seconds(5)) { draining() != nil }
        let id = try #require(draining())
        #expect(
            try cluster.findings(.operationBlocked).allSatisfy {
                $0.identity.subjects != [.operation(id)]
            })
    }

    @Test func aFailedDecommissionIsReportedWhileItsNodeHasNoWeight() throws {
        var options = ClusterSimulation.Options()
        options.spares = 2
        let cluster = ClusterSimulation(seed: 10, options)
        cluster.run(for: .seconds(10))
        cluster.operate(1, .decommission(nodes: ["node-1", "node-2"]))
        func record() -> OperationRecord? {
            cluster.store.durable.operations.first { $0.kind == .decommission }
        }
        cluster.run(for: .seconds(5)) { record()?.step == .moving }
        // Only one spare is left, which cannot take two replicas of a group.
        cluster.operate(2, .setWeight(node: "node-5", weight: 0))
        cluster.run(for: .seconds(120)) { record()?.isFinished == true }
        let failed = try #require(record())
        try #require(failed.step == .failed)
        #expect(
            try cluster.findings(.operationBlocked).map(\.identity.subjects) == [
                [.operation(failed.id)]
            ])

        cluster.operate(3, .setWeight(node: "node-2", weight: 10))
        cluster.run(for: .seconds(2))
        #expect(try cluster.findings(.operationBlocked).isEmpty)
    }
}
