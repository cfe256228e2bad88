// One machine is wrong rather than dead: it was paused with its clocks, reverted to an older disk, or cloned.

import AdminAPI
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator

extension TestCluster {
    fileprivate func host(_ name: String) throws -> SimulatedNode {
        try #require(simulation.node(named: name))
    }

    fileprivate func losePower() throws {
        for daemon in simulation.daemons { daemon.crash() }
        try run(for: .milliseconds(100))
    }

    /// Long enough for every running daemon to hear and store how far the others' logs have come.
    fileprivate func waitForWitnesses() throws { try run(for: .seconds(4)) }

    fileprivate func findings(_ code: String) throws -> [String] {
        try admin(API.Doctor()).findings.filter { $0.code == code }.map(\.text)
    }

    /// The reply to `command` in that database, or the error of `SELECT`.
    fileprivate func attempt(_ command: String, in database: Int = 0, router: Int = 0) throws
        -> RESPReply
    {
        let replies = try pipeline([["SELECT", "\(database)"], words(command)], router: router)
        return replies.first(where: \.isError) ?? replies[1]
    }

    /// Repeats the command until it succeeds.
    @discardableResult
    fileprivate func insist(_ command: String, in database: Int = 0, router: Int = 0) throws
        -> String
    {
        var reply = RESPReply.null
        try poll("the success of \(command)") {
            reply = try attempt(command, in: database, router: router)
            return !reply.isError
        }
        return reply.string
    }

    /// `daemon` shares its machine with the first router. The machine stays cut off from `others` after `body`.
    fileprivate func whileMachineIsPaused(
        _ daemon: any SimulatedDaemon, cutOffFrom others: [any SimulatedDaemon],
        _ body: () throws -> Void
    ) throws {
        let machine: [any SimulatedDaemon] = [daemon, simulation.routers[0]]
        simulation.separate(machine, from: others)
        for daemon in machine { daemon.process.pauseWithClocks() }
        try body()
        for daemon in machine { daemon.process.resume() }
    }
}

@Suite struct FaultyMachineTests {
    enum Witness: CaseIterable { case controller, peer }

    // MARK: Paused machines

    @Test(arguments: [
        ["GET", "k"], ["KEYS", "*"], ["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "k"],
    ])
    func aPausedLeaderServesNoStaleRead(read: [String]) throws {
        let cluster = try TestCluster(spares: 0, routers: 2, groups: 1)
        try cluster.insist("MSET k old gone old", in: 1)
        let leader = try cluster.host(cluster.members(of: "_db1").leader)
        let stale = try cluster.reply(read)
        try cluster.whileMachineIsPaused(leader, cutOffFrom: cluster.simulation.daemons) {
            try cluster.insist("SET k new", in: 1, router: 1)
            try cluster.insist("DEL gone", in: 1, router: 1)
        }
        #expect(try cluster.pipeline([read])[0].isError)
        cluster.simulation.healNetwork()
        try cluster.poll("a successful read") {
            let reply = try cluster.pipeline([read])[0]
            #expect(reply != stale)
            return !reply.isError
        }
    }

    @Test func aPausedControllerConfirmsNoTableAsMissing() throws {
        let cluster = try TestCluster(spares: 0, routers: 2, groups: 1, controllers: 3)
        try #require(cluster.insist("GET k", in: 3) == "nil")
        let active = try #require(cluster.simulation.activeController)
        try cluster.whileMachineIsPaused(active, cutOffFrom: cluster.simulation.controllers) {
            try cluster.insist("SET k v", in: 3, router: 1)
        }
        #expect(try cluster.attempt("GET k", in: 3) != .null)
        cluster.simulation.healNetwork()
        #expect(try cluster.insist("GET k", in: 3) == "v")
    }

    // MARK: Slow disks

    @Test func aNodeThatWasEmptiedWhileItsDiskWasSlowRecovers() throws {
        let cluster = try TestCluster(
            nodes: 4, spares: 0, groups: 1,
            controllerSettings: ["gray.detection": "auto", "ill.after": "3s"])
        try cluster.redis("KV.CREATE", "t")
        let node = try cluster.host(cluster.members().leader)
        node.slowDisk(for: .seconds(600))
        try cluster.poll("the replacement of the slow replica") { node.replicas.isEmpty }
        try #require(!cluster.findings("RK021").isEmpty)
        node.slowDisk(for: .zero)
        try cluster.poll("the node's recovery") { try cluster.findings("RK021").isEmpty }
    }

    // MARK: Reverted nodes

    /// Only node-1 and node-2 have the last write, and node-2 loses it.
    @Test(arguments: Witness.allCases, [false, true])
    func aRevertedNodeAndALaggardWaitForTheThird(witness: Witness, isQuorumTable: Bool) throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        try cluster.reply(
            words("KV.CREATE t" + (isQuorumTable ? " PARTITION HASH CONSISTENCY QUORUM" : "")))
        if !isQuorumTable { try cluster.makeLeader("node-1") }
        try cluster.redis("HSET", "t", "k", "old")
        try cluster.run(for: .seconds(1))
        let restore = try cluster.host("node-2").copyDisk()
        if witness == .peer {
            try cluster.redis("HSET", "t", "k", "witnessed")
            try cluster.waitForWitnesses()
        }
        try cluster.crash("node-3")
        try cluster.insist("HSET t k new")
        try cluster.waitForWitnesses()

        // Without a controller, a restarted router would have no map.
        let returning = witness == .controller ? ["controller-1", "router-1"] : []
        try cluster.crash(["node-1", "node-2"] + (witness == .peer ? ["controller-1"] : returning))
        restore()
        try cluster.start(returning + ["node-2", "node-3"])
        let nodes = cluster.simulation.nodes
        let hasLeader = try cluster.simulation.run(timeout: .seconds(6)) {
            !isQuorumTable && nodes.contains(where: \.hasLeader)
        }
        #expect(!hasLeader)
        #expect(try cluster.attempt("HGET t k").isError)
        try cluster.start("node-1")
        #expect(try cluster.insist("HGET t k") == "new")
    }

    @Test(arguments: ["node-1", "node-2"])
    func twoMachinesServeAfterAPowerFailure(absent: String) throws {
        let cluster = try TestCluster(spares: 0, groups: 1, controllers: 3)
        let table = try ModelTable(cluster)
        try cluster.makeLeader("node-1")
        try cluster.waitForWitnesses()
        try table.fill(50, valueBytes: 10)
        let active = try #require(cluster.simulation.activeController).name
        try cluster.losePower()
        try cluster.start(
            cluster.simulation.daemons.map(\.name).filter { $0 != absent && $0 != active })
        // A new database needs confirmed metadata.
        try cluster.insist("SET k v", in: 1)
        try cluster.insist("HLEN t")
        try table.verify()
    }

    @Test func writesThatAnUnwitnessedRollbackDiscardedAreKept() throws {
        let cluster = try TestCluster(groups: 1)
        let table = try ModelTable(cluster)
        try table.fill(10, valueBytes: 10)
        try cluster.waitUntilReplicated()
        let members = try cluster.members()
        let (reverted, laggard) = (members.followers[0], members.followers[1])
        let intact = try cluster.host(members.leader)
        func replica() -> ReplicaSummary? {
            intact.replicas.first { $0.group == GroupID(members.group) }
        }
        // The spare is a witness too.
        try cluster.crash(["controller-1", "node-4", laggard])
        let restore = try cluster.host(reverted).copyDisk()
        try cluster.redis("HSET", "t", "lost", "v")
        try cluster.waitForWitnesses()
        try cluster.crash([intact.name, reverted])
        restore()
        (cluster.simulation.replicaInvariants.isPastLost, intact.wasDamaged) = (true, true)
        try cluster.start(["controller-1", "node-4", laggard, reverted])
        // The returning node will reveal the rollback, which would depose a leader on the reverted one.
        try cluster.makeLeader(laggard)

        try cluster.start(intact.name)
        try cluster.wait("the replica to stop") { replica()?.isFailed == true }
        try cluster.run(for: .seconds(1))
        try cluster.complete(API.Replace(node: intact.name, group: members.group))
        try cluster.restart(["controller-1", intact.name])
        try cluster.run(for: .seconds(15))
        #expect(try cluster.findings("RK014").count == 1 && replica() != nil)
        try cluster.admin(API.ReleaseGroup(group: members.group))
        try cluster.poll("the deletion") {
            try replica() == nil && cluster.findings("RK014").isEmpty
        }
    }

    // MARK: Reverted controllers

    /// Each restart raises the term and the revision, which must not let the controller overtake the nodes.
    @Test(arguments: [0, 4])
    func theOnlyControllerHaltsIfItWasReverted(restarts: Int) throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        let controller = cluster.simulation.controllers[0]
        let restore = controller.copyDisk()
        try cluster.insist("SET salary 1000", in: 1)
        try cluster.waitForWitnesses()
        try cluster.losePower()
        restore()
        try cluster.start([controller.name, "router-1"])
        for _ in 0..<restarts {
            try cluster.wait("the takeover") { controller.isActive }
            try cluster.restart([controller.name])
        }
        try cluster.wait("the takeover") { controller.isActive }
        #expect(try cluster.attempt("GET salary", in: 1).isError)
        #expect(try cluster.attempt("SET x 1", in: 2).isError)

        try cluster.start(cluster.nodeNames)
        try cluster.wait("the halt") { controller.isHalted }
        #expect(try cluster.attempt("GET salary", in: 1) != .null)
        #expect(try cluster.attempt("SET x 1", in: 2).isError)
        #expect(try cluster.attempt("GET salary", in: 2).string != "1000")
        #expect(!controller.isActive)
    }

    @Test func aRevertedControllerElectsNoLaggard() throws {
        let cluster = try TestCluster(spares: 0, groups: 1, controllers: 3)
        let active = try #require(cluster.simulation.activeController)
        let others = cluster.simulation.controllers.filter { $0 !== active }
        let restore = others[0].copyDisk()
        try cluster.insist("SET k v", in: 1)
        try cluster.waitForWitnesses()
        others[1].crash()
        try cluster.insist("SET k v", in: 2)
        try cluster.losePower()
        restore()
        for controller in others { controller.start() }
        let isElected = try cluster.simulation.run(timeout: .seconds(6)) {
            others.contains(where: \.isActive)
        }
        #expect(!isElected)
        for daemon in cluster.simulation.daemons { daemon.start() }
        #expect(try cluster.insist("GET k", in: 2) == "v")

        // Once it has caught up, it votes again.
        try cluster.run(for: .seconds(3))
        active.crash()
        try cluster.wait("a successor") { others.contains(where: \.isActive) }
    }

    // MARK: Clones

    @Test func aCloneIsAFindingWithBothAddresses() throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        let original = try cluster.host("node-1")
        let clone = cluster.simulation.startClone(of: original)
        try cluster.poll("RK016", every: .seconds(1)) { try !cluster.findings("RK016").isEmpty }
        let text = try #require(cluster.findings("RK016").first)
        #expect(
            [original, clone].allSatisfy { text.contains("\($0.process.host):7400") }, "\(text)")
        clone.crash()
        try cluster.poll("no RK016", every: .seconds(1)) { try cluster.findings("RK016").isEmpty }
    }

    /// The clone's log falls behind, so it takes itself for reverted. The original must not inherit that verdict.
    @Test func aRefusedCloneDoesNotDeposeItsOriginal() throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        let table = try ModelTable(cluster)
        let original = try cluster.host(cluster.members().leader)
        let terms = original.replicas.map(\.term)
        let clone = cluster.simulation.startClone(of: original)
        for _ in 0..<8 {
            try table.fill(1, valueBytes: 10)
            try cluster.run(for: .seconds(1))
        }
        clone.crash()
        #expect(original.replicas.map(\.term) == terms && original.hasLeader)
    }
}
