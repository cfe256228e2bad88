// Idle groups sleep. Clients and failovers must hardly notice.

import AdminAPI
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator

/// A cluster in which the group of table `t` sleeps.
private struct Scene {
    let cluster: TestCluster
    let members: Members

    init(groups: Int = 4) throws {
        cluster = try TestCluster(spares: 0, groups: groups)
        try cluster.redis("SET", "key", "1")
        try cluster.redis("KV.CREATE", "t")
        try cluster.redis("KV.PUT", "t", "k", "old")
        members = try cluster.members()
        try waitForSleep()
    }

    var replicas: [ReplicaSummary] {
        cluster.simulation.nodes.flatMap(\.replicas).filter { $0.group == GroupID(members.group) }
    }

    var isAsleep: Bool { replicas.allSatisfy(\.isAsleep) }

    /// Returns once the lease has lapsed too.
    func waitForSleep() throws {
        try cluster.poll("the group's sleep") { isAsleep }
        try cluster.run(for: .milliseconds(600))
        try #require(isAsleep)
    }

    func milliseconds(of body: () throws -> Void) rethrows -> UInt64 {
        let start = cluster.simulation.world.now
        try body()
        return (cluster.simulation.world.now - start).count / 1_000_000
    }

    /// Returns the time until another node leads.
    func waitForSuccessor() throws -> UInt64 {
        try milliseconds {
            try cluster.poll("a successor", every: .milliseconds(5)) {
                let leader = cluster.simulation.leader(of: GroupID(members.group))
                return members.followers.contains { $0 == leader?.name }
            }
        }
    }
}

@Suite struct SleepingGroupTests {
    @Test func sleepingGroupsSendFewMessagesAndStayHealthy() throws {
        let scene = try Scene(groups: 60)
        let cluster = scene.cluster
        func messages() throws -> Int {
            try cluster.nodeNames.map(cluster.peerMessages).reduce(0, +)
        }
        let (before, terms) = (try messages(), scene.replicas.map(\.term))
        try cluster.run(for: .seconds(10))
        // An awake group has 20 heartbeats a second, and a response to each, for both followers.
        #expect(try messages() - before < 60 * 20 * 4 * 10 / 8)
        #expect(scene.replicas.map(\.term) == terms)
        #expect(try cluster.admin(API.Status()).verdict == "healthy")
    }

    @Test(arguments: [
        ["KV.GET", "t", "k"], ["KV.PUT", "t", "k", "new"], ["KV.GET", "t", "k", "STALE", "200ms"],
        ["KV.PUT", "t", "k", "new", "ACKS", "LEADER"], ["KV.PUT", "t", "k", "new", "ACKS", "ALL"],
        ["PUBLISH", "channel", "message"],
    ])
    func theFirstRequestDoesNotWaitForAHeartbeat(command: [String]) throws {
        let scene = try Scene()
        let time = try scene.milliseconds { try scene.cluster.reply(command) }
        #expect(time < 25)
    }

    @Test(arguments: [
        ["KV.GET", "t", "k", "STALE", "200ms"], ["KV.PUT", "t", "k", "new", "ACKS", "LEADER"],
    ])
    func requestsThatUseALeaseKeepTheGroupAwake(command: [String]) throws {
        let scene = try Scene()
        try scene.cluster.reply(command)
        try scene.cluster.run(for: .seconds(8))
        #expect(!scene.replicas.contains { $0.isAsleep })
    }

    @Test func followersServeStaleReadsWithALooseBoundAfterAllOthersAreGone() throws {
        let scene = try Scene()
        try scene.cluster.run(for: .seconds(20))
        try scene.cluster.crash([scene.members.leader, scene.members.followers[0]])
        try scene.cluster.redis("KV.GET", "t", "k", "STALE", "3s")
    }

    enum Fault: CaseIterable { case crash, pause }

    @Test(arguments: Fault.allCases, [true, false])
    func failoverIsNoSlowerThanWhileAwake(fault: Fault, hasController: Bool) throws {
        func measure(isAwake: Bool) throws -> UInt64 {
            let scene = try Scene()
            let cluster = scene.cluster
            if isAwake {
                try cluster.redis("KV.PUT", "t", "k", "old", "ACKS", "LEADER")
                try cluster.run(for: .seconds(2))
            }
            if !hasController { try cluster.crash("controller-1") }
            var time: UInt64 = 0
            if fault == .crash { try cluster.crash(scene.members.leader) }
            try cluster.whilePaused(fault == .pause ? [scene.members.leader] : []) {
                time = try scene.waitForSuccessor()
            }
            return time
        }
        // A silent leader is suspected 600 ms after its last heartbeat, whenever that was. Without a controller,
        // elections begin at random within 3 s.
        let allowed: UInt64 =
            !hasController ? 3_100 : fault == .pause ? 700 : try measure(isAwake: true)
        #expect(try measure(isAwake: false) <= allowed)
    }

    @Test func aControllerThatCannotReachASleepingLeaderDoesNotDeposeIt() throws {
        let scene = try Scene()
        let terms = scene.replicas.map(\.term)
        try scene.cluster.whilePartitioned(scene.members.leader, from: "controller-1") {
            try scene.cluster.run(for: .seconds(8))
            try scene.cluster.redis("KV.PUT", "t", "k", "new")
        }
        #expect(scene.replicas.map(\.term) == terms)
    }

    @Test func aSleepingLeaderWithoutFollowersStepsDown() throws {
        let scene = try Scene()
        try scene.cluster.whilePaused(scene.members.followers) {
            try scene.cluster.run(for: .milliseconds(1_300))
            #expect(!scene.replicas.contains { $0.isLeader })
        }
    }

    @Test func aStoppingNodeHandsOverItsSleepingGroups() throws {
        let scene = try Scene()
        try scene.cluster.crash("controller-1")
        try scene.cluster.beginStop(scene.members.leader)
        #expect(try scene.waitForSuccessor() < 100)
    }

    @Test func aRestartedFollowerFallsAsleepAgain() throws {
        let scene = try Scene()
        try scene.cluster.restart([scene.members.followers[0]])
        try scene.cluster.waitUntilHealthy()
        try scene.waitForSleep()
        #expect(try scene.cluster.members().leader == scene.members.leader)
    }
}
