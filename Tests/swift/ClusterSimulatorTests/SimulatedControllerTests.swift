// The production controller in the simulator: its storage, its kill points and the checks on it.

import AdminAPI
import ControllerCore
import KVBase
import MetadataCore
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator
@testable import ControllerRuntime

@Suite struct SimulatedControllerTests {
    private func controllersOnly(_ count: Int, format: FormatVersion = .highest) throws
        -> SimulatedCluster
    {
        var configuration = ClusterConfiguration(nodes: 0, controllers: count, routers: 0)
        configuration.controllerOptions.smallLimits = count > 1
        configuration.controllerOptions.shortDelays = true
        configuration.controllerOptions.initialFormat = format
        let cluster = SimulatedCluster(configuration)
        for controller in cluster.controllers { controller.start() }
        try cluster.wait("the format version") { cluster.core?.formatVersion == format }
        return cluster
    }

    private func setName(_ name: String, in cluster: SimulatedCluster) throws {
        try cluster.admin(API.SetSetting(name: "cluster.name", value: name))
    }

    private func name(of cluster: SimulatedCluster) throws -> String? {
        try cluster.admin(API.ListSettings()).settings.first { $0.name == "cluster.name" }?.value
    }

    @Test(arguments: [1, 3]) func acknowledgedChangesSurvivePowerLoss(count: Int) throws {
        let cluster = try controllersOnly(count)
        defer { cluster.shutDown() }
        for round in 1...5 {
            try setName("round-\(round)", in: cluster)
            for controller in cluster.controllers { controller.restart() }
            #expect(try name(of: cluster) == "round-\(round)")
        }
        #expect(cluster.recorder.coverage["controller.fencedTransaction"] >= 4)
    }

    @Test func diskThatIgnoresSyncsIsDetected() throws {
        let cluster = try controllersOnly(1)
        defer { cluster.shutDown() }
        cluster.controllers[0].device.ignoresSyncs = true
        try setName("lost", in: cluster)
        cluster.controllers[0].restart()
        let failure = #expect(throws: ClusterFailure.self) { try cluster.run(for: .seconds(2)) }
        #expect(failure?.rule == .metadata)
    }

    @Test func laggingControllerInstallsSnapshot() throws {
        let cluster = try controllersOnly(3)
        defer { cluster.shutDown() }
        let standby = try #require(cluster.controllers.first { !$0.isActive })
        standby.crash()
        try cluster.run(for: .seconds(3))
        for round in 1...30 { try setName("round-\(round)", in: cluster) }
        let revision = try #require(cluster.activeController?.server?.core.backend.state?.revision)
        let installed = cluster.recorder.coverage["controller.snapshotInstalled"]
        standby.start()
        try cluster.wait("a snapshot") {
            cluster.recorder.coverage["controller.snapshotInstalled"] > installed
        }
        standby.restart()
        #expect(try #require(standby.server?.core.backend.state?.revision) >= revision)
    }

    @Test func crashAndShutdownFreeTheServer() throws {
        let cluster = try controllersOnly(3)
        defer { cluster.shutDown() }
        for end in [SimulatedController.crash, SimulatedController.stop] {
            try setName("a", in: cluster)
            let active = try #require(cluster.activeController)
            weak let server = active.server
            weak let backend = active.server?.peers.metadataRaft
            end(active)()
            try cluster.wait("the exit") { !active.process.isRunning }
            #expect(server == nil && backend == nil)
            active.start()
        }
    }

    @Test func initialFormatIsHeldUntilReleased() throws {
        let cluster = try controllersOnly(3, format: .lowest)
        defer { cluster.shutDown() }
        try cluster.run(for: .seconds(4))
        #expect(cluster.core?.formatUpgrade.admitted == .lowest)
        try cluster.admin(API.SetSetting(name: "upgrade.hold", value: "off"))
        try cluster.wait("the upgrade") { cluster.core?.formatVersion == .highest }
    }

    @Test func crashAtKillPointLosesResponseButNotOperation() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.admin(API.CreateTable(name: "t"))
        cluster.controllers[0].crashBeforeActing { $0.kind == .split }
        let error = #expect(throws: DatabaseError.self) {
            try cluster.admin(API.Split(table: "t", at: "m"))
        }
        #expect(error?.code == .unknownOutcome)
        let steps = cluster.metadataInvariants.operationSteps.filter { $0.kind == .split }
        try #require(steps.count == 1)
        cluster.controllers[0].start()
        #expect(try cluster.waitForOperation(steps[0].id).step == .done)
    }
}
