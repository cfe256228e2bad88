// What doctor says about restored tables that belong together.

import ClusterReports
import ControllerCore
import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ControllerKit

@Suite struct ColocationFindingTests {
    @Test(arguments: [false, true])
    func aRestoredSetIsReportedOnlyIfItIsApart(isTooLarge: Bool) throws {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 2
        let cluster = ClusterSimulation(seed: 7, options)
        cluster.run(for: .seconds(6))
        cluster.operate(1, .configure(name: "repair", value: "off"))
        for (id, name) in [(7, "orders"), (8, "users")] as [(UInt32, String)] {
            var table = Table(
                id: TableID(id), name: name, partitioning: .range, engine: .lsm, replicas: 3,
                state: .active)
            table.colocation = Colocation(set: 1)
            var request = RestoreRequest(
                records: ArchivedRecords(cluster: 5, table: table.id, recoveryPoint: .zero),
                source: table, name: name, keepsID: true)
            request.setMembers = ["orders", "users"]
            request.setBytes = isTooLarge ? 1 << 50 : 1_000
            cluster.operate(UInt64(id), .restoreTable(request))
        }
        cluster.run(for: .seconds(10))
        let findings = try cluster.findings(.tablesSeparated)
        #expect(findings.map(\.severity) == (isTooLarge ? [.warning] : []))
        #expect(findings.allSatisfy { $0.text.contains("tables orders and users") })
    }
}
