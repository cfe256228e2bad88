// A node misses a handover, and gets the source's snapshot, which lacks the shard, long before the target's.

import AdminAPI
import KVBase
import NodeCore
import ShardCore
import SystemdSupport
import Testing

@testable import ClusterSimulator

@Suite struct MissedHandoverTests {
    /// If the target's log was truncated, the survivor never sees the takeover, and the shard returns to the source.
    @Test(arguments: [true, false])
    func aRecoveryUsesTheSurvivorsOldRecords(seesTakeOver: Bool) throws {
        let scenario = try MissedHandover(seesTakeOver: seesTakeOver)
        let cluster = scenario.cluster
        try cluster.crash(scenario.others)
        cluster.simulation.replicaInvariants.isPastLost = true
        try cluster.run(for: .seconds(2))
        try cluster.restart([scenario.absent])
        for group in [scenario.source, scenario.target] {
            try cluster.poll("the recovery of group \(group)", every: .seconds(1)) {
                (try? cluster.admin(API.RecoverGroup(group: group))) != nil
            }
        }
        // A stranded leader first gives the other survivors a turn.
        try cluster.run(for: HandoverWait.patience)
        try cluster.poll("the reconciliation", every: .seconds(1)) {
            try cluster.admin(API.ListOperations()).operations.allSatisfy(\.finished)
        }
        try expectEqual(cluster.records(), scenario.old)
        #expect(
            try cluster.shards().map(\.group) == [seesTakeOver ? scenario.target : scenario.source])
    }

    @Test func theOldRecordsAreDeletedOnceTheDiskHasTheirReplacement() throws {
        let scenario = try MissedHandover(seesTakeOver: true)
        let (cluster, absent) = (scenario.cluster, scenario.absent)
        try cluster.poll("the report of the stranded replica") {
            try cluster.admin(API.ListGroups()).groups.first { $0.id == scenario.target }?
                .replicas.first { $0.node == absent }?.state == "restoring"
        }
        let node = try #require(cluster.simulation.node(named: absent))
        cluster.simulation.separate([node], from: cluster.simulation.nodes.filter { $0 !== node })
        try cluster.run(for: .seconds(20))
        #expect(!scenario.hasDeletedOldRecords)

        cluster.simulation.healNetwork()
        try cluster.poll("the deletion") { scenario.hasDeletedOldRecords }
        let installed = cluster.logged(.snapshotInstalled, by: absent).map { $0["group"] }
        #expect(installed.contains("\(scenario.target)"))
        try cluster.waitUntilReplicated()
        try scenario.table.verify(on: absent)
    }
}

/// Ends when the returned node has installed the source's snapshot.
private struct MissedHandover {
    let cluster: TestCluster
    let table: ModelTable
    let old: Records
    let source: UInt32
    let target: UInt32
    let absent: String
    let others: [String]

    init(seesTakeOver: Bool) throws {
        // The log keeps the takeover for the absent node, but not 3 MiB of writes.
        var settings = [String: String].shortLog(copyRate: "1MiB")
        settings["log.retain"] = "1MiB"
        let cluster = try TestCluster(spares: 0, hasHandovers: true, nodeSettings: settings)
        let table = try ModelTable(cluster)
        try table.fill(512, valueBytes: 16 << 10)
        try cluster.waitUntilReplicated()
        let shard = try cluster.shards()[0]
        let target = try cluster.otherGroup(than: shard.group)
        let members = try cluster.members()
        let targetLeader = try cluster.members(ofGroup: target).leader
        let absent = try #require(members.followers.first { $0 != targetLeader })
        (self.cluster, self.table, old) = (cluster, table, table.records)
        (source, self.target, self.absent) = (shard.group, target, absent)
        others = members.all.filter { $0 != absent }

        try cluster.crash(absent)
        try table.fill(192, valueBytes: 16 << 10)
        try cluster.run(for: .seconds(5))
        let move = try cluster.complete(API.Move(shard: shard.id, to: "\(target)"))
        try #require(move.view().outcome.contains("by handover"))
        if !seesTakeOver { try table.fill(192, valueBytes: 16 << 10) }
        try cluster.waitForLogTruncation()
        try cluster.start(absent)
        try cluster.waitForLog(.snapshotInstalled, by: [absent])
        try cluster.run(for: .milliseconds(300))
        let installed = cluster.logged(.snapshotInstalled, by: absent).map { $0["group"] }
        try #require(installed == ["\(shard.group)"])
    }

    var hasDeletedOldRecords: Bool {
        let records = cluster.simulation.node(named: absent)?.host.logRecords ?? []
        return records.contains {
            $0.message.hasPrefix("deleting the retained records")
        }
    }
}
