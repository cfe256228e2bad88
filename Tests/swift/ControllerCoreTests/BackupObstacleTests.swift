// Why nothing is backed up, for operators who take it for switched on.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct BackupObstacleTests {
    private static func obstacle(raisesLevels: Bool, backsUpData: Bool) -> String? {
        var options = ClusterSimulation.Options()
        options.raisesLevels = raisesLevels
        options.backsUpData = backsUpData
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(12))
        return simulation.controller?.dataBackupObstacle?.message
    }

    @Test func isToldWhereControllersAloneKnowThePlace() {
        #expect(Self.obstacle(raisesLevels: true, backsUpData: true) == nil)
        #expect(
            Golden.mismatch(Self.obstacle(raisesLevels: true, backsUpData: false), "no destination")
                == nil)
        #expect(
            Golden.mismatch(
                Self.obstacle(raisesLevels: false, backsUpData: true), "old format version") == nil)
    }
}
