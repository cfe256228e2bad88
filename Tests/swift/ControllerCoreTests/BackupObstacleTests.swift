// Why nothing is backed up, for operators who take it for switched on.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct BackupObstacleTests {
    private static func obstacle(backsUpData: Bool) -> String? {
        var options = ClusterSimulation.Options()
        options.backsUpData = backsUpData
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(12))
        return simulation.controller?.dataBackupObstacle?.message
    }

    @Test func isToldWhereControllersAloneKnowThePlace() {
        #expect(Self.obstacle(backsUpData: true) == nil)
        #expect(Golden.mismatch(Self.obstacle(backsUpData: false), "no destination") == nil)
    }
}
