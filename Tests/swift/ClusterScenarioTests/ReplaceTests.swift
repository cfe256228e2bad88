// Replica replacement under load, with a crash or a cancellation at each step.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore
import Testing

@Suite struct ReplaceTests {
    enum Role: CaseIterable { case leader, follower }
    enum Victim: CaseIterable { case leader, spare, controller }

    private static let steps: [OperationRecord.Step] = [.creating, .adding, .catchingUp, .swapping]

    @Test(arguments: EngineKind.allCases, Role.allCases)
    func aLiveNodeIsReplaced(engine: EngineKind, role: Role) throws {
        let cluster = try TestCluster(engine: engine)
        let traffic = try Traffic.onTwoTables(cluster)
        let members = try cluster.members(of: "registers")
        let old = role == .leader ? members.leader : members.followers[0]
        let plan = try cluster.plan(API.Replace(node: old))
        #expect(Set(plan.replacements?.map(\.to) ?? []) == ["node-4"])
        #expect(try cluster.admin(API.ListOperations()).operations.isEmpty)
        try cluster.complete(API.Replace(node: old))
        try traffic.finish()

        let remaining = cluster.nodeNames.filter { $0 != old }
        let placement = try cluster.placement()
        #expect(Set(placement.values) == [remaining])
        try cluster.waitUntilReplicated()
        try cluster.poll("the removal of the old replicas") {
            cluster.logged(.replicaRemoved, by: old).count >= placement.count
        }
        try cluster.waitUntilHealthy()
        // Every majority now includes the new replica.
        try cluster.crash([old, remaining[0]])
        try traffic.verify()
    }

    @Test(arguments: steps)
    func theControllerCrashes(step: OperationRecord.Step) throws {
        let cluster = try TestCluster()
        let traffic = try Traffic.onTwoTables(cluster)
        let replace = try cluster.begin(API.Replace(node: "node-2"), until: step)
        try cluster.crash("controller-1")
        try traffic.waitForProgress()
        try cluster.start("controller-1")
        try replace.waitForEnd()
        try traffic.finish()
        #expect(try Set(cluster.placement().values) == [["node-1", "node-3", "node-4"]])
        try cluster.waitUntilReplicated()
    }

    @Test(arguments: steps)
    func aCancellationRestoresThePlacementUnlessItIsTooLate(step: OperationRecord.Step) throws {
        let cluster = try TestCluster()
        let table = try ModelTable(cluster)
        try table.fill(400, valueBytes: 2_000)
        let (before, group) = try (cluster.placement(), cluster.members().group)
        let replace = try cluster.begin(API.Replace(node: "node-2", group: group), until: step)
        try replace.cancel(in: step)
        if step == .swapping {
            // The leader gets the swap before the cancellation.
            try replace.waitForEnd()
            #expect(try cluster.placement()[group] == ["node-1", "node-3", "node-4"])
        } else {
            try replace.waitForEnd(.cancelled)
            #expect(try cluster.placement() == before)
            try cluster.poll("the spare's return to the pool") {
                try cluster.admin(API.ListNodes()).nodes.contains {
                    $0.name == "node-4" && $0.state == "spare"
                }
            }
        }
        try cluster.waitUntilReplicated()
        try table.verify()
    }

    @Test(arguments: steps)
    func theSpareIsLost(step: OperationRecord.Step) throws {
        let cluster = try TestCluster(spares: 3)
        try cluster.set("repair.after", "2s")
        let table = try ModelTable(cluster)
        try table.fill(400, valueBytes: 2_000)
        let traffic = try Traffic(on: table)
        let group = try cluster.members().group
        let replace = try cluster.begin(API.Replace(node: "node-1", group: group), until: step)
        let spare = try replace.newNode()
        try cluster.crash(spare)
        try replace.waitForEnd()
        try cluster.poll("a group without the lost spare") {
            try cluster.placement()[group]?.contains(spare) == false
        }
        try traffic.finish()
        #expect(try !cluster.members().all.contains("node-1"))
        try cluster.waitUntilReplicated()
    }

    @Test(arguments: EngineKind.allCases)
    func aNewReplicaGetsExactlyOneSnapshot(engine: EngineKind) throws {
        let cluster = try TestCluster(
            engine: engine, groups: 4, disks: 2, nodeSettings: .shortLog())
        let table = try ModelTable(cluster)
        try table.fill(2_000, valueBytes: 4_000)
        try table.delete([key(7)])
        let old = try cluster.members()
        let traffic = try Traffic(on: ModelTable(cluster, "other"))
        try cluster.complete(API.Replace(node: old.leader, group: old.group))
        try traffic.finish()
        #expect(cluster.logged(.snapshotInstalled, by: "node-4").count == 1)
        #expect(cluster.nodeNames.flatMap { cluster.logged(.sendingSnapshot, by: $0) }.count == 1)
        try cluster.waitUntilReplicated()
        #expect(try !cluster.members().all.contains(old.leader))
        try cluster.crash(old.followers[0])
        try table.verify(on: "node-4")
    }

    @Test(arguments: Victim.allCases)
    func aProcessRestartsDuringTheSnapshot(victim: Victim) throws {
        let cluster = try TestCluster(groups: 1, nodeSettings: .shortLog(copyRate: "2MiB"))
        let bulk = try ModelTable(cluster, "bulk")
        try bulk.fill(32, valueBytes: 256 << 10)
        let traffic = try Traffic(on: ModelTable(cluster))
        let members = try cluster.members()
        let replace = try cluster.begin(
            API.Replace(node: members.followers[0], group: members.group))
        try cluster.poll("the first slice") {
            try cluster.snapshotBytes(.received, by: "node-4") > 0
        }
        try #require(cluster.logged(.snapshotInstalled, by: "node-4").isEmpty)
        switch victim {
        case .leader: try cluster.restart([members.leader])
        case .spare: try cluster.restart(["node-4"])
        case .controller: try cluster.restart(["controller-1"])
        }
        try replace.waitForEnd()
        try traffic.finish()
        #expect(
            try cluster.members().all == cluster.nodeNames.filter { $0 != members.followers[0] })
        try cluster.waitUntilReplicated()
        try bulk.verify(on: "node-4")
        try traffic.verify()
    }
}
