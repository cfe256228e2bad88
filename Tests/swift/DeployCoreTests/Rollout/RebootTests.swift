// Rolling reboots against the model cluster.

import DeployCore
import KVBase
import Testing

struct RebootTests {
    private func reboot(_ hosts: [String] = [], watch: UInt64 = 0) -> RolloutRequest {
        var request = RolloutRequest(.reboot(hosts: hosts))
        (request.watch, request.timeout) = (.seconds(watch), .seconds(30))
        return request
    }

    @Test(arguments: [0, 30] as [UInt64]) func eachHostRebootsOnce(watch: UInt64) throws {
        var largestSet = 0
        for seed in 0..<UInt64(20) {
            var model = RolloutModel(seed: seed)
            let sets = try model.plan(reboot(watch: watch)).stages.flatMap(\.reboots)
            largestSet = max(largestSet, sets.map(\.count).max() ?? 0)
            try model.run(reboot(watch: watch))
            #expect(model.violations == [] && model.isClean && model.failovers == 1, "seed \(seed)")
            #expect(model.runs(RolloutModel.old), "seed \(seed)")
            #expect(model.topology.hosts.allSatisfy { model.boots[$0.name] == 1 }, "seed \(seed)")
        }
        #expect(largestSet > 1)
    }

    @Test func continuesAfterAKillAtAnyStep() throws {
        for limit in 1... {
            var model = RolloutModel(seed: 1, hosts: 3)
            if try model.run(reboot(), limit: limit) { break }
            model.finishBoots(by: .distantFuture)
            try model.run(reboot())
            #expect(model.violations == [] && model.isClean, "killed after \(limit)")
            #expect(model.boots == ["h0": 1, "h1": 1, "h2": 1], "killed after \(limit)")
        }
    }

    @Test func anotherSelectionEndsAnAbandonedMaintenance() throws {
        for limit in 1... {
            var model = RolloutModel(seed: 2, hosts: 3)
            if try model.run(reboot(["h0"]), limit: limit) { break }
            model.finishBoots(by: .distantFuture)
            try model.run(reboot(["h1"]))
            #expect(model.violations == [] && model.maintenance == [], "killed after \(limit)")
            #expect(model.boots["h1"] == 1 && model.boots["h2"] == nil)
        }
    }

    @Test func aHostThatDoesNotRebootStopsTheRollout() throws {
        var model = RolloutModel(seed: 1, hosts: 3)
        let first = try #require(model.plan(reboot()).stages.first?.hosts.first)
        model.ignoresReboot = [first]
        let stop = #expect(throws: RolloutStop.self) { try model.run(reboot()) }
        #expect(stop?.cause == .reboot && stop?.error.host == first && model.boots == [:])
        model.ignoresReboot = []
        try model.run(reboot())
        #expect(model.violations == [] && model.isClean && model.boots.count == 3)
    }

    @Test func aHostThatTheClusterCannotSpareIsRefused() {
        var model = RolloutModel(seed: 1, hosts: 3)
        model.processes["node-h2"]!.isRunning = false
        #expect(
            #expect(throws: DeployError.self) { try model.plan(reboot(["h0"])) }?.kind == .unhealthy
        )
    }

    @Test func aStoppedHostRebootsAndStaysStopped() throws {
        var model = RolloutModel(seed: 1, hosts: 3)
        for target in model.targets where target.host == "h2" {
            model.processes[target.name]!.isRunning = false
            model.disabled.insert(target.name)
            model.state["h2", default: [:]]["stop.\(target.daemon.unit)"] = "disabled stopped"
        }
        try model.run(reboot(["h2"]))
        #expect(model.boots == ["h2": 1] && model.processes["node-h2"]?.isRunning == false)
        let upgrade = RolloutRequest(.upgrade(RolloutModel.new))
        #expect(#expect(throws: DeployError.self) { try model.plan(upgrade) }?.kind == .refused)
    }

    @Test func aHostWithoutDaemonsIsRebootedToo() throws {
        let model = RolloutModel(seed: 1, hosts: 3)
        var (topology, hosts) = (model.topology, model.hosts)
        topology.hosts.append(.init(name: "watch", address: "10.0.0.9", daemons: []))
        hosts["watch"] = HostFacts(name: "watch")
        hosts["watch"]?.units[Topology.HAProxy.unit] = UnitFacts()
        let plan = try RolloutPlan(
            reboot(["watch"]), topology, hosts: hosts, cluster: model.cluster)
        #expect(plan.warnings.count == 1)
        var (rollout, operations) = (Rollout(plan, now: .origin), [RolloutOperation]())
        while let action = rollout.action {
            if case .perform(let operation) = action { operations.append(operation) }
            var seen = RolloutObservation()
            seen.bootID = "new"
            try rollout.handle(seen, now: .origin)
        }
        #expect(
            operations.filter { if case .setState = $0 { false } else { true } } == [
                .reboot(hosts: ["watch"]), .start(host: "watch", units: [Topology.HAProxy.unit]),
            ])
    }
}
