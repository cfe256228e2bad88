// A shard leaves its group and returns.

import AdminAPI
import ShardCore
import Testing

@Suite struct FormerCopyTests {
    enum Replica: CaseIterable { case new, restarted }

    /// The log holds the records, their release, and the same records again. The replica replays it all at once.
    @Test(arguments: Replica.allCases, EngineKind.allCases)
    func replayingAReleaseAndAReturnKeepsAllRecords(replica: Replica, engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine)
        try cluster.set("release.after", "0s")
        let table = try ModelTable(cluster)
        try table.fill(200, valueBytes: 200)
        let shard = try cluster.shards()[0]
        for target in [try cluster.otherGroup(than: shard.group), shard.group] {
            let move = try cluster.complete(API.Move(shard: shard.id, to: "\(target)"))
            try cluster.poll("the release of the former copy") { try move.view().formerCopy == nil }
            let decisions = try cluster.admin(API.ListDecisions(operation: move.id)).decisions
            #expect(decisions.contains { $0.text.contains("is deleted: 3 replicas of group") })
            #expect(try cluster.shards().map(\.group) == [target])
        }
        var node = try cluster.members().followers[0]
        switch replica {
        case .new:
            try cluster.complete(API.Replace(node: node, group: shard.group, with: "node-4"))
            node = "node-4"
        case .restarted: try cluster.restart([node])
        }
        try cluster.waitUntilReplicated()
        try #require(cluster.logged(.snapshotInstalled, by: node).isEmpty)
        try table.verify(on: node)
    }
}
