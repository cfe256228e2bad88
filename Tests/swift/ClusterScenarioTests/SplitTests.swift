// Splits under load, with a crash or a cancellation at each step.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct SplitTests {
    enum Victim: CaseIterable { case source, target, router, controller }

    private static let slowCopies = ["copy.rate": "512KiB"]

    @Test(arguments: EngineKind.allCases)
    func aSplitCausesNoErrorsAndCanBeUndone(engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine)
        let traffic = try startTraffic(cluster)
        try cluster.complete(API.Split(table: "t", at: "r000012"))
        try traffic.finish()
        #expect(traffic.errors.isEmpty)
        let shards = try cluster.shards()
        try #require(shards.map(\.start) == ["", "r000012"])
        #expect(shards[0].group != shards[1].group)
        try expectTiled(cluster)
        try cluster.waitUntilReplicated()
        try cluster.waitUntilHealthy()

        let byEpoch = shards.sorted { $0.epoch < $1.epoch }
        try cluster.complete(API.Move(shard: byEpoch[1].id, to: "\(byEpoch[0].group)"))
        try cluster.complete(API.Merge(shard: shards[0].id))
        #expect(try cluster.shards().count == 1)
        try traffic.verify()
    }

    @Test(arguments: Victim.allCases, [OperationRecord.Step.switching, .copying, .finishing])
    func aSplitSurvivesACrash(victim: Victim, step: OperationRecord.Step) throws {
        let cluster = try TestCluster(nodeSettings: Self.slowCopies)
        let traffic = try startTraffic(cluster)
        let source = try cluster.members()
        let target = try cluster.members(ofGroup: cluster.otherGroup(than: source.group))
        let name =
            switch victim {
            case .source: source.leader
            case .target: target.leader
            case .router: "router-1"
            case .controller: "controller-1"
            }
        let split = try cluster.begin(
            API.Split(table: "t", at: "k000300", to: "\(target.group)"), until: step)
        if step == .copying { try split.waitForCopy() }
        if step == .switching {
            // From here until the target's activation, no group serves the shard.
            try cluster.wait("the fence") {
                let state = cluster.simulation.replicaInvariants.state(of: GroupID(source.group))
                return state?.inventories.contains { !$0.isServing } == true
            }
        }
        try #require(split.step == step)
        try cluster.crash(name)
        if victim == .source || victim == .target { try traffic.waitForProgress() }
        try cluster.start(name)
        try split.waitForEnd()
        try traffic.finish()
        try expectTiled(cluster)
        #expect(try Set(cluster.shards().map(\.group)) == [source.group, target.group])
        try cluster.waitUntilReplicated()
    }

    @Test(arguments: [OperationRecord.Step.splitting, .switching, .copying])
    func aCancelledSplitMovesNothing(step: OperationRecord.Step) throws {
        let cluster = try TestCluster(nodeSettings: Self.slowCopies)
        let traffic = try startTraffic(cluster)
        let source = try cluster.members().group
        let split = try cluster.begin(API.Split(table: "t", at: "k000300"), until: step)
        if step == .copying { try split.waitForCopy() }
        try split.cancel(in: step)
        try split.waitForEnd(.cancelled)
        try traffic.finish()
        #expect(traffic.errors.isEmpty)
        try expectTiled(cluster)
        #expect(try Set(cluster.shards().map(\.group)) == [source])
    }

    /// Each half of the table is too large for a logged copy.
    private func startTraffic(_ cluster: TestCluster) throws -> Traffic {
        let table = try ModelTable(cluster)
        try table.fill(600, valueBytes: 4_000)
        return try Traffic(on: table)
    }

    private func expectTiled(_ cluster: TestCluster) throws {
        let shards = try cluster.shards()
        #expect(shards.map(\.start) + [nil] == [""] + shards.map(\.end.value))
    }
}
