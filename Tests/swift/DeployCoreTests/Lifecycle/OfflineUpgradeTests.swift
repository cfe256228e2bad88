// `cluster upgrade --offline` against the model hosts.

import KVBase
import Testing

@testable import DeployCore

struct OfflineUpgradeTests {
    private var model = LifecycleModel()
    private let names = ["db1", "db2", "db3", "db4"]

    init() { model.install("0.3.0", on: names) }

    private func plan(_ model: LifecycleModel, to version: String = Product.version) throws
        -> LifecyclePlan
    {
        let format = FormatFacts(
            finalized: model.raised.isEmpty ? 5 : FormatVersion.lowest.rawValue)
        return try OfflineUpgrade.plan(
            to: PackageBuild(version: version)!, model.observed,
            format: model.cluster.map { _ in format })
    }

    private var stores: Set<String> {
        Set(model.topology.rolloutTargets.filter { $0.role != .router }.map(\.name))
    }

    @Test mutating func itStopsInstallsAndStartsInOrder() throws {
        let old = try plan(model)
        #expect(
            old.outline == [
                "disable", "stop services", "stop router", "stop controller", "stop node",
                "install",
                "allowOfflineUpgrade", "enable", "start controller", "pauseRepair", "start node",
                "start router",
                "start services", "wait", "wait", "resumeRepair", "wait", "removeFiles",
            ])
        #expect(old.warnings.count == 1)
        model.install("0.5.0", on: names)
        let recent = try plan(model)
        #expect(recent.outline.contains("backUp") && recent.warnings == [])
    }

    @Test func aRepetitionCompletesItWhereverItIsInterrupted() throws {
        var wanted = model
        wanted.install(Product.version, on: names)
        let count = try plan(model).steps.count
        for first in 1..<count {
            for second in 0...count {
                var changed = model
                changed.run(try plan(changed), limit: first)
                #expect(throws: DeployError.self) {
                    try VersionChange.checkRollingUpgrade(
                        hosts: changed.hosts, format: .init(finalized: 7))
                }
                changed.run(try plan(changed), limit: second)
                changed.run(try plan(changed))
                #expect(
                    changed.hosts == wanted.hosts && changed.raised == stores, "\(first), \(second)"
                )
                #expect(
                    !changed.hasMixedVersions && !changed.isRepairPaused && changed.exposed == [])
                #expect(try plan(changed).steps == [])
            }
        }
    }

    @Test mutating func daemonsThatRefusedTheirStoresAreStarted() throws {
        model.install(Product.version, on: names)
        for target in model.topology.rolloutTargets where target.role != .router {
            model.hosts[target.host]?.units[target.daemon.unit]?.activeState = "failed"
        }
        let steps = try plan(model)
        model.run(steps)
        #expect(
            model.raised == stores && !steps.outline.contains("install")
                && steps.steps.contains(.awaitHealth))
    }

    @Test mutating func itLeavesNoRollbackPoint() throws {
        model.hosts["db2"]?.state[RollbackPoint.stateKey] = "1 0.3.0"
        model.run(try plan(model), limit: 1)
        #expect(RollbackPoint.latest(on: model.hosts) == nil)
    }

    @Test func packagesWithoutTheSettingAreRefused() {
        #expect(
            #expect(throws: DeployError.self) { try plan(model, to: "0.5.0") }?.kind == .refused)
    }
}
