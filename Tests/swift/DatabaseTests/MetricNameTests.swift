// A controller that restarts does not know which routers have turned `metrics.names` off.

import AdminAPI
import ClusterSimulator
import KVBase
import SimulatedHosts
import Testing

@Suite struct MetricNameTests {
    @Test(arguments: [false, true]) func namesAreHiddenUntilARouterHasReported(
        allowsNames: Bool
    ) throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(routers: 2, routerSettings: ["metrics.names": "\(allowsNames)"]))
        defer { cluster.shutDown() }
        let controller = cluster.controllers[0]
        func hasFinding(_ labels: [String: String] = [:]) -> Bool {
            controller.metric("kvcontroller_finding_info", labels.merging(["code": "RK053"]) { $1 })
                != nil
        }
        // The finding that `_keys` is split names that table.
        try cluster.say("MSET a 1 z 2")
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.waitUntilSettled()

        for router in cluster.routers { router.crash() }
        controller.crash()
        controller.restart()
        try cluster.waitUntilResolved(timeout: .seconds(60)) { hasFinding() ? nil : "no finding" }
        #expect(!hasFinding(["tables": "_keys"]))
        // The other router stays down, which must not change the default behaviour.
        cluster.routers[0].restart()
        try cluster.run(for: .seconds(6))
        #expect(hasFinding() && hasFinding(["tables": "_keys"]) == allowsNames)
    }
}
