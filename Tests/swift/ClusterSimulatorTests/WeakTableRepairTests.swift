// Repair of quorum tables whose reads need only one owner.

import AdminAPI
import ControllerCore
import KVBase
import RESP
import ShardCore
import Testing

@testable import ClusterSimulator

@Suite struct WeakTableRepairTests {
    @Test func aDeadOwnerIsReplaced() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(nodes: 4))
        defer { cluster.shutDown() }
        try cluster.admin(
            API.CreateTable(
                name: "t", partitioning: "HASH", virtualRanges: 4, consistency: "quorum", write: 3,
                read: 1,
                weak: true))
        #expect(try cluster.redis("HSET", "t", "old", "1") == .integer(1))
        let core = try #require(cluster.core)
        let shard = try #require(core.shards.elements.first { core.tables[$0.table]?.name == "t" })
        let owner = try #require(core.groups[shard.group]?.record.placements.first)

        try #require(cluster.node(owner.node)).crash()
        try cluster.waitUntilResolved { Convergence(cluster).pendingRepair }

        #expect(try cluster.redis("HEXISTS", "t", "old") == .integer(1))
        #expect(try cluster.redis("HSET", "t", "new", "1") == .integer(1))
    }
}
