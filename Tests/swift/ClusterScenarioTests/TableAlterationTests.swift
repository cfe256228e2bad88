// Changes of a table's engine and replica count under load, with a controller crash or a cancellation.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import ShardCore
import Testing

@Suite struct TableAlterationTests {
    private static let slowCopies = ["copy.rate": "512KiB"]

    @Test(arguments: EngineKind.allCases)
    func theChangeSurvivesAControllerCrash(from engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine, nodes: 5, nodeSettings: Self.slowCopies)
        let traffic = try startTraffic(cluster)
        let goal = engine == .lsm ? "BTREE" : "LSM"
        let request = API.AlterTables(names: ["t"], engine: goal, replicas: 5)
        #expect(try cluster.plan(request).basis.places.count == 5)

        let change = try beginUntilSecondCopy(request, cluster)
        let during = try cluster.admin(API.DescribeTable(name: "t"))
        #expect(during.replicas == 3 && during.mismatchedShards == 2)
        try cluster.restart(["controller-1"])
        try change.waitForEnd()
        try traffic.finish()

        let after = try cluster.admin(API.DescribeTable(name: "t"))
        #expect(after.engine == goal && after.replicas == 5 && after.mismatchedShards == nil)
        let groups = try cluster.admin(API.ListGroups()).groups.filter {
            after.groups.contains($0.id)
        }
        #expect(groups.map(\.engine) == [goal] && groups.map(\.replicas.count) == [5])
        try cluster.waitUntilReplicated()
    }

    @Test func aCancelledChangeKeepsTheWritesMadeMeanwhile() throws {
        let cluster = try TestCluster(nodeSettings: Self.slowCopies)
        let traffic = try startTraffic(cluster)
        let before = try cluster.shards().map(\.group)
        let change = try beginUntilSecondCopy(API.AlterTables(names: ["t"], replicas: 1), cluster)
        try change.cancel(in: .moving)
        try change.waitForEnd(.cancelled)
        try traffic.finish()
        #expect(try cluster.shards().map(\.group) == before)
        #expect(try cluster.admin(API.DescribeTable(name: "t")).replicas == 3)
    }

    /// Both shards of the table are in one group, and both receive writes.
    private func startTraffic(_ cluster: TestCluster) throws -> Traffic {
        let table = try ModelTable(cluster)
        try table.fill(600, valueBytes: 4_000)
        try cluster.complete(API.Split(table: "t", at: "k000300", to: "none"))
        return try Traffic(on: table)
    }

    private func beginUntilSecondCopy(_ request: API.AlterTables, _ cluster: TestCluster) throws
        -> TrackedOperation
    {
        let change = try cluster.begin(request)
        let log = cluster.simulation.metadataInvariants
        try cluster.poll("the copy of the second shard") {
            let copies = log.operationSteps.filter {
                $0.parent.rawValue == change.id && $0.step == .copying
            }
            return Set(copies.map(\.id)).count == 2
        }
        try #require(!change.isFinished)
        let percent = try change.view().percent
        #expect(percent > 0 && percent < 100)
        return change
    }
}
