// An open cluster stays open across an upgrade and a rollback, and only if its topology file says so.

import Testing
import TopologyFile

@testable import DeployCore

struct OpenAccessTests {
    private let secure = ApplyModel.topology()
    private let opened = ApplyModel.topology().changing(.controller) {
        $0.settings["security.mode"] = "open"
    }

    private func facts(_ model: ApplyModel) -> [String: HostFacts] {
        model.machines.mapValues(\.facts)
    }

    @Test func anUpgradeWaitsUntilEveryDaemonIsDeclaredOpen() throws {
        var model = ApplyModel(secure)
        model.cluster?.requiresAuthentication = false
        #expect(throws: DeployError.self) { try opened.requireOpenDaemons(among: facts(model)) }
        model.apply(opened)
        try opened.requireOpenDaemons(among: facts(model))
        model["db2"].facts.files["/etc/systemd/system/kvnode@node-db2.service.d/open.conf"] = nil
        let error = #expect(throws: DeployError.self) {
            try opened.requireOpenDaemons(among: facts(model))
        }
        #expect(error?.kind == .refused)
    }

    /// Release 0.5 would refuse such a file.
    @Test func theSettingsFilesOfNodesAndRoutersDoNotChange() {
        for (host, daemon) in opened.daemons(.node) + opened.daemons(.router) {
            #expect(opened.settings(of: daemon, on: host).values["security.mode"] == nil)
        }
    }

    @Test func applyClosesDaemonsOnlyOnceTheyAuthenticate() {
        var model = ApplyModel(secure)
        model.cluster?.requiresAuthentication = false
        model.apply(opened)
        #expect(model.plan(secure).refusals.map(\.code) == [.securityMode])
        model.cluster?.requiresAuthentication = true
        #expect(model.plan(secure).refusals == [])
    }

    @Test func aTopologyIsOpenOrRequiresAuthentication() {
        #expect(throws: TopologyError.self) {
            try TopologyFile.parse(
                topologyText(top: "settings: {controller: {security.mode: local}}"))
        }
    }
}
