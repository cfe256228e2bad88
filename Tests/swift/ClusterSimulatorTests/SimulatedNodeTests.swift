// Disk faults of one node, and the checks that observe it.

import AdminAPI
import KVBase
import Metrics
import NodeCore
import RESP
import ShardCore
import SimulatedHosts
import StorageAPI
import Testing

@testable import ClusterSimulator
@testable import NodeRuntime

@Suite final class SimulatedNodeTests {
    private let cluster: SimulatedCluster
    private let node: SimulatedNode

    init() throws {
        cluster = try .start(ClusterConfiguration(disksPerNode: 2, smallLimits: true))
        node = cluster.nodes[0]
        try write(0..<100)
        try cluster.run(for: .seconds(1))
    }

    deinit { cluster.shutDown() }

    @Test(arguments: [false, true]) func anExitFreesTheNode(crashes: Bool) throws {
        weak let server = node.server
        weak let disk = node.server?.disks[0]
        if crashes { node.crash() } else { node.stop() }
        try cluster.run(for: .seconds(3))
        #expect(server == nil)
        #expect(disk == nil)
        try write(100..<200)
        node.start()
        try expectRecovery()
    }

    @Test(arguments: [StorageFault.damaged, .broken])
    func aFailedDiskIsRefilledAfterItsReplacement(fault: StorageFault) throws {
        let index = try busiestReplica().disk.index
        node.failDisk(of: try busiestReplica().group, byCorruption: fault == .damaged)
        try cluster.wait("the disk's failure") { node.server?.disks[index].failure?.fault == fault }
        node.crash()
        try write(100..<200)
        node.start()
        try expectRecovery()
    }

    @Test(arguments: [false, true]) func aBlockedDiskCatchesUp(isFull: Bool) throws {
        if isFull { node.isDiskFull = true } else { node.stallDisk(for: .seconds(8)) }
        try cluster.run(for: .seconds(6))
        try write(100..<200)
        #expect(try recordCount(of: busiestReplica()) < 200)
        node.isDiskFull = false
        try expectRecovery()
    }

    @Test func aReadThatFindsDamageIsServedByTheNextLeader() throws {
        let group = try busiestReplica().group
        try #require(cluster.leader(of: group)).failDisk(of: group, byCorruption: true)
        #expect(try cluster.redis("EXISTS", "missing") == .integer(0))
    }

    @Test func aSmallShardMovesInSeveralSlices() throws {
        let shard = try #require(busiestReplica().store.state.shards.elements.first).shard
        try cluster.admin(API.Move(shard: shard.id.rawValue, to: "new"))
        try cluster.wait("three slices") { cluster.recorder.coverage["node.importSteps"] >= 3 }
        node.restart()
        try expectRecovery()
    }

    @Test func backupUploadsResumeAfterACrash() throws {
        let settings = ["data-backup.to": cluster.directory.subdirectory("backup")]
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(nodeSettings: settings, controllerSettings: settings))
        defer { cluster.shutDown() }
        for value in ["before", "after"] {
            try cluster.redis("SET", "key", value)
            try cluster.wait("an upload") {
                cluster.nodes.contains { $0.server?.metrics.backupObjects.value ?? 0 > 0 }
            }
            for node in cluster.nodes { node.restart() }
        }
    }

    @Test func aRolledBackEngineCatchesUp() throws {
        try cluster.run(for: .seconds(3))
        try write(100..<200)
        #expect(node.rollBackEngine(try busiestReplica().group))
        #expect(cluster.replicaInvariants.dispensableReplica(0) == nil)
        node.start()
        try expectRecovery()
        #expect(cluster.replicaInvariants.dispensableReplica(0) != nil)
    }

    @Test func recordsThatOneReplicaLosesAreNoticed() throws {
        let store = try busiestReplica().store
        var batch = EngineBatch()
        batch.delete(StorageLayout.records(store.id))
        try store.engine.apply(batch)
        let failure = #expect(throws: ClusterFailure.self) {
            for _ in 0..<500 {
                try write(0..<1)
                try cluster.run(for: .milliseconds(20))
            }
        }
        #expect(failure?.rule == .ownership)
    }

    @Test func aReplicaThatStopsWithoutDamageIsNoticed() throws {
        let replica = try busiestReplica()
        node.process.perform { replica.stop(because: "a bug") }
        let failure = #expect(throws: ClusterFailure.self) { try cluster.run(for: .seconds(1)) }
        #expect(failure?.rule == .replication)
    }

    private func write(_ keys: Range<Int>) throws {
        let connection = cluster.connect()
        defer { connection.close() }
        let commands = keys.map { ["SET", "key-\($0)", String(repeating: "v", count: 400)] }
        for case .error(let text) in try cluster.pipeline(commands, on: connection) {
            Issue.record("\(text)")
        }
    }

    private func expectRecovery() throws {
        try cluster.waitUntilSettled()
        try cluster.waitUntilResolved {
            let count = node.server?.replicas.elements.reduce(0) { $0 + recordCount(of: $1) } ?? 0
            return count >= 200 ? nil : "the node has \(count) records"
        }
    }

    private func busiestReplica() throws -> GroupReplica {
        try #require(
            node.server?.replicas.elements.max { recordCount(of: $0) < recordCount(of: $1) })
    }

    private func recordCount(of replica: GroupReplica) -> Int {
        var count = 0
        try? replica.store.engine.scan(StorageLayout.records(replica.store.id)) { _, _ in
            count += 1
            return true
        }
        return count
    }
}
