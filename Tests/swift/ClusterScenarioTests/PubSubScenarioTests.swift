// Subscribers and publishers at three routers while the pub/sub hub changes. `PubSubClients` checks every message.

import AdminAPI
import ClusterSimulator
import KVBase
import NodeCore
import ShardCore
import SimulatedHosts
import Testing

/// A cluster whose clients publish continuously, and fail the test if they notice anything.
private struct Scene {
    let cluster: TestCluster
    let clients: PubSubClients

    init(nodes: Int = 3, hasHandovers: Bool = false, usesPrograms: Bool = true) throws {
        cluster = try TestCluster(nodes: nodes, routers: 3, hasHandovers: hasHandovers)
        try cluster.redis("SET", "a", "1")
        let clients = PubSubClients(
            cluster.simulation, usesPrograms: usesPrograms, pause: .milliseconds(5))
        self.clients = clients
        try cluster.wait("the subscriptions") { clients.areAllSubscribed }
        clients.expectsNoInterruption = true
        clients.startPublishing()
        try waitForProgress()
    }

    func waitForProgress() throws {
        let goal = clients.acknowledgedCount + 30
        try cluster.wait("more messages") { clients.acknowledgedCount >= goal }
    }

    func stopPublishing() throws {
        clients.stopPublishing()
        try cluster.simulation.waitUntilResolved { clients.outstanding }
    }

    func finish() throws {
        try waitForProgress()
        // A router that failed to join the new hub would close its subscribers by then.
        try cluster.run(for: .milliseconds(2_500))
        try stopPublishing()
    }

    func hub() throws -> Members { try cluster.members(of: "_keys") }
    func transfer() throws { try cluster.makeLeader(hub().followers[0], of: "_keys") }

    /// The time for which `body` delays the next messages.
    func delay(of body: () throws -> Void) throws -> Nanoseconds {
        let start = cluster.simulation.world.now
        try body()
        try waitForProgress()
        return cluster.simulation.world.now - start
    }
}

@Suite struct PubSubScenarioTests {
    enum Change: CaseIterable {
        case transfers, move, handover, splitAndMerge, flush, replace, rollingRestart
    }

    @Test(arguments: Change.allCases)
    func aPlannedChangeIsInvisible(change: Change) throws {
        let scene = try Scene(hasHandovers: change == .handover)
        let (cluster, hub) = (scene.cluster, try scene.hub())
        switch change {
        case .transfers:
            let delay = try scene.delay {
                for node in hub.followers + [hub.leader] {
                    try cluster.complete(API.TransferLeader(group: hub.group, node: node))
                }
            }
            #expect(delay < .seconds(2))
        case .move, .handover:
            let other = try cluster.otherGroup(than: hub.group)
            for group in [other, hub.group] {
                try cluster.complete(
                    API.Move(shard: cluster.shards(of: "_keys")[0].id, to: "\(group)"))
                try #require(scene.hub().group == group)
                try cluster.waitUntilHealthy()
            }
        case .splitAndMerge:
            try cluster.complete(API.Split(table: "_keys", at: "m"))
            try scene.waitForProgress()
            try cluster.complete(API.Merge(shard: cluster.shards(of: "_keys")[0].id))
        case .flush: try cluster.redis("FLUSHDB")
        case .replace: try cluster.complete(API.Replace(node: hub.leader))
        case .rollingRestart:
            for _ in hub.all {
                let node = try scene.hub().leader
                try cluster.beginStop(node)
                try cluster.waitForExit(node)
                try cluster.start(node)
                try cluster.waitUntilHealthy()
                try cluster.run(for: .seconds(2))
            }
        }
        try scene.finish()
    }

    @Test func theNewHubWaitsForASlowRouter() throws {
        let scene = try Scene()
        try scene.cluster.whilePaused(["router-2"]) {
            try scene.transfer()
            try scene.cluster.run(for: .milliseconds(800))
        }
        try scene.finish()
    }

    @Test(arguments: [false, true])
    func aRouterThatMissesTheChangeIsClosedOnlyAfterAMessage(isQuiet: Bool) throws {
        let scene = try Scene(usesPrograms: false)
        scene.clients.expectsNoInterruption = false
        if isQuiet { try scene.stopPublishing() }
        try scene.cluster.whilePaused(["router-2"]) {
            try scene.transfer()
            try scene.cluster.run(for: .seconds(3))
            try scene.cluster.redis("PUBLISH", "other", "1")
        }
        try scene.cluster.run(for: .seconds(1))
        if isQuiet { scene.clients.startPublishing() }
        try scene.finish()
        #expect(scene.clients.closures == (isQuiet ? [] : [1]))
    }

    @Test func aRouterThatCannotReachTheNewHubIsClosed() throws {
        let scene = try Scene(usesPrograms: false)
        scene.clients.expectsNoInterruption = false
        try scene.cluster.whilePartitioned("router-2", from: scene.hub().followers[0]) {
            try scene.transfer()
            try scene.cluster.run(for: .seconds(3))
        }
        try scene.finish()
        #expect(scene.clients.closures == [1])
    }

    @Test(arguments: [false, true])
    func onlyARouterThatCrashedDelaysTheChange(isGraceful: Bool) throws {
        let scene = try Scene(usesPrograms: false)
        scene.clients.expectsNoInterruption = false
        try isGraceful ? scene.cluster.beginStop("router-2") : scene.cluster.crash("router-2")
        try scene.cluster.waitForExit("router-2")
        let delay = try scene.delay(of: scene.transfer)
        #expect(isGraceful ? delay < .seconds(1) : delay < .seconds(3))
        try scene.cluster.start("router-2")
        try scene.transfer()
        try scene.finish()
        #expect(scene.clients.closures == [1] && scene.clients.areAllSubscribed)
    }

    @Test(arguments: [false, true])
    func aCrashKeepsTheSubscribersIfAllRoutersReport(losesRouter: Bool) throws {
        let scene = try Scene(usesPrograms: false)
        let hub = try scene.hub()
        try scene.stopPublishing()
        scene.clients.expectsNoInterruption = !losesRouter
        try scene.cluster.crash([hub.leader] + (losesRouter ? ["router-3"] : []))
        try scene.cluster.run(for: .seconds(4))
        scene.clients.startPublishing()
        try scene.finish()
        #expect(scene.clients.closures.sorted() == (losesRouter ? [0, 1, 2] : []))
    }

    @Test func aCrashClosesTheSubscriberThatLacksAMessage() throws {
        let scene = try Scene(usesPrograms: false)
        let hub = try scene.hub()
        scene.clients.expectsNoInterruption = false
        try scene.cluster.whilePartitioned("router-2", from: hub.leader) {
            try scene.waitForProgress()
            scene.clients.stopPublishing()
            try scene.cluster.run(for: .milliseconds(50))
            try scene.cluster.crash(hub.leader)
            try scene.cluster.run(for: .seconds(6))
        }
        try scene.stopPublishing()
        #expect(scene.clients.closures == [1])
    }

    @Test func messagesPassWhileALargeCommitLocksTheHubsShard() throws {
        let scene = try Scene(usesPrograms: false)
        let simulation = scene.cluster.simulation
        let hub = try #require(simulation.node(named: scene.hub().leader))
        func isLocked() -> Bool {
            hub.replicas.contains { $0.state.shards.elements.contains { $0.isLocked } }
        }
        for node in simulation.nodes { node.diskLatencyMax = .milliseconds(50) }
        let script = "for i = 1, 48 do redis.call('SET', 'key' .. i, string.rep('x', 66000)) end"
        let connection = simulation.connect()
        connection.send([["EVAL", script, "0"]]) { _ in }
        try scene.cluster.wait("the lock", until: isLocked)
        try scene.waitForProgress()
        #expect(isLocked())
        try withExtendedLifetime(connection) { try scene.finish() }
    }

    @Test func theOnlyNodeRestarts() throws {
        let scene = try Scene(nodes: 1, usesPrograms: false)
        let node = try scene.hub().leader
        try scene.stopPublishing()
        try scene.cluster.beginStop(node)
        try scene.cluster.waitForExit(node)
        try scene.cluster.run(for: .seconds(6))
        try scene.cluster.start(node)
        try scene.cluster.run(for: .seconds(6))
        scene.clients.startPublishing()
        try scene.finish()
    }
}
