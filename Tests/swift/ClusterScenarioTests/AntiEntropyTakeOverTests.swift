// A stopped first owner is noticed only by the lack of its anti-entropy requests.

import AdminAPI
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator
@testable import ControllerCore

@Suite struct AntiEntropyTakeOverTests {
    /// The stopped owner is not the one being replaced, so the others still expect it to run the copy.
    @Test func aNewOwnerFillsItselfWhenTheFirstOwnerHasStopped() throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(
                spares: 1, controllerSettings: ["repair.after": "30m"],
                runtimeSettings: ["rebalance": "off"]))
        defer { cluster.shutDown() }
        try cluster.admin(
            API.CreateTable(
                name: "t", partitioning: "HASH", virtualRanges: 2, consistency: "quorum"))
        try cluster.waitUntilSettled()
        #expect(try cluster.redis("HSET", "t", "k", "v") == .integer(1))
        let core = try #require(cluster.core)
        let shard = try #require(core.shards.elements.first { core.tables[$0.table]?.name == "t" })
        let group = try #require(core.groups[shard.group]).record
        let owners = group.placements.compactMap { cluster.node($0.node) }
        try #require(owners.count == 3)

        owners[0].damage(group.id)
        try cluster.run(for: .seconds(10))
        try cluster.admin(API.Replace(node: owners[1].name, group: group.id.rawValue))
        try cluster.wait("the new owner", timeout: .seconds(90)) {
            cluster.core?.groups[group.id]?.record.placements.contains(group.placements[1]) == false
        }
        #expect(try cluster.redis("HGET", "t", "k") == .bulk(Array("v".utf8)))
    }
}
