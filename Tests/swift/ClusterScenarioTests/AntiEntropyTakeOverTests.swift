// Before format version 6, a stopped first owner is noticed only by the lack of its anti-entropy requests.

import AdminAPI
import KVBase
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator
@testable import ControllerCore

@Suite struct AntiEntropyTakeOverTests {
    @Test func ownersThatTakeOverAtTheSameTimeFillTheNewOwner() throws {
        var configuration = ClusterConfiguration(
            spares: 1, controllerSettings: ["repair.after": "30m"],
            runtimeSettings: ["rebalance": "off"])
        configuration.controllerOptions.initialFormat = .fifth
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        try cluster.admin(
            API.CreateTable(
                name: "t", partitioning: "HASH", virtualRanges: 2, consistency: "quorum"))
        try cluster.waitUntilSettled()
        let group = try #require(cluster.core?.groups.elements.first { !$0.record.isLed }).record
        let owners = group.placements.compactMap { cluster.node($0.node) }

        owners[0].damage(group.id)
        let survivors = owners.dropFirst()
        // A restart begins their wait for the first owner.
        for owner in survivors { owner.restart() }
        try cluster.run(for: .seconds(10))
        try cluster.admin(API.Replace(node: owners[0].name, group: group.id.rawValue))
        // The wait ends during a pause, so that both notice at the same instant.
        try cluster.run(for: .seconds(289))
        for owner in survivors { owner.process.pause() }
        try cluster.run(for: .seconds(4))
        for owner in survivors { owner.process.resume() }
        try cluster.wait("the new owner", timeout: .seconds(60)) {
            cluster.core?.groups[group.id]?.record.placements.contains(group.placements[0]) == false
        }
    }
}
