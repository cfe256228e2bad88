import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct DecommissionReportTests {
    @Test func aDecommissionWhoseDrainRunsIsNotBlocked() throws {
        var options = ClusterSimulation.Options()
        (options.spares, options.raisesLevels) = (1, true)
        let cluster = ClusterSimulation(seed: 10, options)
        cluster.run(for: .seconds(10))
        cluster.operate(1, .decommission(nodes: ["node-1"]))
        func draining() -> OperationID? {
            cluster.controller?.operations.open.first { $0.note.hasPrefix("draining") }?.record.id
        }
        cluster.run(for: .seconds(5)) { draining() != nil }
        let id = try #require(draining())
        #expect(
            try cluster.findings(.operationBlocked).allSatisfy { $0.subjects != [.operation(id)] })
    }
}
