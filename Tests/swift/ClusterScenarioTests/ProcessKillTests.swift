// Daemons crash or stop while clients write.

import ControllerCore
import KVBase
import ShardCore
import Testing

@testable import ClusterSimulator

@Suite struct ProcessKillTests {
    /// The active controller is gone before it can store the node's notice.
    @Test func aCleanStopOutlivesTheController() throws {
        let cluster = try TestCluster(controllers: 3)
        try cluster.waitUntilHealthy()
        let active = try #require(cluster.simulation.activeController)
        try cluster.crash(active.name)
        try cluster.beginStop("node-1")
        try cluster.poll("a successor that knows of the stop") {
            cluster.simulation.activeController?.core?.cleanlyStoppedNodes.count == 1
        }
    }

    enum Victim: CaseIterable { case leader, follower, spare, router, controller }

    @Test(arguments: Victim.allCases)
    func oneProcessCrashes(victim: Victim) throws {
        let cluster = try TestCluster()
        let traffic = try Traffic.onTwoTables(cluster)
        let name =
            switch victim {
            case .leader: try cluster.members(of: "registers").leader
            case .follower: try cluster.members(of: "registers").followers[0]
            case .spare: "node-4"
            case .router: "router-1"
            case .controller: "controller-1"
            }
        try traffic.waitForPendingWrite()
        try cluster.crash(name)
        if victim != .router { try traffic.waitForProgress() }
        try cluster.start(name)
        try traffic.finish()
        try cluster.waitUntilReplicated()
        try cluster.waitUntilHealthy()
    }

    @Test(arguments: EngineKind.allCases)
    func allProcessesCrash(engine: EngineKind) throws {
        let cluster = try TestCluster(engine: engine)
        let traffic = try Traffic.onTwoTables(cluster)
        try traffic.waitForProgress(300)
        try traffic.waitForPendingWrite()
        try cluster.restart(cluster.nodeNames + ["router-1", "controller-1"])
        try traffic.finish()
        #expect(!traffic.errors.isEmpty)
        try cluster.waitUntilReplicated()
    }

    /// The leader can neither commit its log nor transfer leadership until the followers resume.
    @Test(arguments: [0, 300, 700] as [UInt64])
    func aLeaderStopsWhileBothFollowersArePaused(milliseconds: UInt64) throws {
        let cluster = try TestCluster()
        let table = try ModelTable(cluster)
        let members = try cluster.members()
        var written = 0
        let writers = ClientLoops(cluster, count: 8) { number in
            written += 1
            let (key, value) = ("client-\(number)", "\(written)")
            return Pipeline([["HSET", "t", key, value]]) { _ in table.records[key] = value }
        }
        try writers.waitForProgress(20)
        try cluster.whilePaused(members.followers) {
            try cluster.run(for: .milliseconds(50))
            try #require(writers.pendingCount == 8)
            try cluster.beginStop(members.leader)
            try cluster.run(for: .milliseconds(milliseconds))
            try #require(cluster.isRunning(members.leader) && writers.pendingCount == 8)
        }
        try cluster.waitForExit(members.leader)
        try writers.waitForProgress(20)
        try writers.stop()
        try table.verify()
    }
}
