// `cluster upgrade --offline` of a cluster that requires no authentication.

import KVBase
import Testing

@testable import DeployCore

struct OpenOfflineUpgradeTests {
    private var model = LifecycleModel()

    init() { model.install("0.3.0", on: ["db1", "db2", "db3", "db4"]) }

    private func plan(requiresAuthentication: Bool?) throws -> LifecyclePlan {
        try OfflineUpgrade.plan(
            to: PackageBuild(version: Product.version)!, model.observed, format: nil,
            requiresAuthentication: requiresAuthentication)
    }

    private mutating func declareOpen() {
        model.topology = model.topology.changing(.controller) {
            $0.settings["security.mode"] = "open"
        }
    }

    @Test(arguments: [false, nil] as [Bool?])
    mutating func anOpenTopologyOpensEveryDaemonBeforeItStarts(answer: Bool?) throws {
        declareOpen()
        let whole = try plan(requiresAuthentication: answer)
        let firstStart = try #require(
            whole.steps.firstIndex { if case .units(.start, _) = $0 { true } else { false } })
        #expect(model.topology.closedDaemons(among: model.hosts) == model.topology.rolloutTargets)
        model.run(whole, limit: firstStart)
        #expect(model.topology.closedDaemons(among: model.hosts) == [])
        model.run(try plan(requiresAuthentication: nil))
        try model.topology.requireOpenDaemons(among: model.hosts)
    }

    @Test func aSecureTopologyIsRefusedWithoutAdviceToApply() throws {
        let error = try #require(
            #expect(throws: DeployError.self) { try plan(requiresAuthentication: false) })
        #expect(error.kind == .refused && !error.message.contains("apply"))
    }

    @Test mutating func aClusterThatAuthenticatesIsNeverOpened() throws {
        #expect(try !plan(requiresAuthentication: nil).outline.contains("declareOpen"))
        declareOpen()
        #expect(try !plan(requiresAuthentication: true).outline.contains("declareOpen"))
    }
}
