// Rollouts against a model cluster: random layouts, kills, failures and bad versions.

import DeployCore
import KVBase
import Testing

struct RolloutTests {
    private let upgrade = Self.watched(.upgrade(RolloutModel.new))
    private let restart = Self.watched(.restart(hosts: [], roles: []))
    private let rollback = RolloutRequest(.rollback(RolloutModel.old))

    private static func watched(_ goal: RolloutRequest.Goal) -> RolloutRequest {
        var request = RolloutRequest(goal)
        (request.watch, request.timeout) = (.seconds(30), .seconds(30))
        return request
    }

    @Test func upgradeRestartsEachDaemonOnce() throws {
        var largestBatch = 0
        for seed in 0..<UInt64(30) {
            var model = RolloutModel(seed: seed)
            try model.run(upgrade)
            #expect(model.violations == [], "seed \(seed)")
            #expect(
                model.runs(RolloutModel.new) && model.isClean && model.failovers == 1,
                "seed \(seed)")
            #expect(model.processes.values.allSatisfy { $0.starts == 1 }, "seed \(seed)")
            #expect(try model.plan(upgrade).steps == [])
            largestBatch = max(largestBatch, model.largestBatch)
        }
        #expect(largestBatch > 1)
    }

    @Test(arguments: [false, true]) func continuesAfterAKillAtAnyStep(isUpgrade: Bool) throws {
        let request = isUpgrade ? upgrade : restart
        for limit in 1... {
            var model = RolloutModel(seed: 1, hosts: 3)
            if try model.run(request, limit: limit) { break }
            try model.run(request)
            #expect(model.violations == [] && model.isClean, "killed after \(limit)")
            #expect(model.runs(isUpgrade ? RolloutModel.new : RolloutModel.old))
            let starts = model.processes.values.map(\.starts)
            #expect(
                !starts.contains(0) && starts.reduce(0, +) <= starts.count + 1,
                "killed after \(limit)")
        }
    }

    @Test func killedUpgradesAndRollbacksAlternateSafely() throws {
        for seed in 0..<UInt64(25) {
            var model = RolloutModel(seed: seed)
            for _ in 0..<5 {
                try model.run(
                    model.random.chance(2, in: 3) ? upgrade : rollback,
                    limit: Int(model.random.below(90)))
            }
            try model.run(rollback)
            #expect(model.violations == [], "seed \(seed)")
            #expect(model.runs(RolloutModel.old) && model.isClean, "seed \(seed)")
        }
    }

    @Test(
        arguments: zip(
            RolloutModel.Defect.allCases,
            [RolloutStop.Cause.start, .crash, .recovery, .errors, .latency, .health]))
    func badVersionStaysOnOneHostAndRollsBack(defect: RolloutModel.Defect, cause: RolloutStop.Cause)
        throws
    {
        for seed in 0..<UInt64(8) {
            var model = RolloutModel(seed: seed)
            model.defect = defect
            // The second attempt must not accept the regression as its baseline.
            for _ in 0..<2 {
                #expect(
                    #expect(throws: RolloutStop.self) { try model.run(upgrade) }?.cause == cause,
                    "seed \(seed)")
                #expect(model.installed.values.count { $0 == RolloutModel.new.version } == 1)
            }
            try model.run(rollback)
            #expect(
                model.violations == [] && model.runs(RolloutModel.old) && model.isClean,
                "seed \(seed)")
        }
    }

    @Test func fixedVersionReplacesABadOne() throws {
        for defect in RolloutModel.Defect.allCases {
            var model = RolloutModel(seed: 2)
            model.defect = defect
            #expect(throws: RolloutStop.self) { try model.run(upgrade) }
            let fixed = PackageBuild(version: "0.6.1")!
            try model.run(Self.watched(.upgrade(fixed)))
            #expect(model.violations == [] && model.runs(fixed) && model.isClean)
        }
    }

    @Test func stopsIfAPeerFailsWhileLeadersMove() {
        var model = RolloutModel(seed: 3, hosts: 3)
        model.active = "controller-h2"
        model.disturb = {
            if !$0.maintenance.isEmpty { $0.processes["node-h2"]!.isRunning = false }
        }
        #expect(#expect(throws: RolloutStop.self) { try model.run(upgrade) }?.cause == .quorum)
        #expect(model.violations == [])
    }

    @Test(arguments: [DaemonRole.controller, .node]) func refusesWithoutRedundancy(role: DaemonRole)
        throws
    {
        var model = RolloutModel(seed: 4, hosts: 3)
        model.processes["\(role)-h0"]!.isRunning = false
        let other = RolloutRequest(.restart(hosts: ["h1"], roles: [role]))
        #expect(#expect(throws: DeployError.self) { try model.plan(other) }?.kind == .unhealthy)
        #expect(#expect(throws: DeployError.self) { try model.plan(upgrade) }?.kind == .refused)
        try model.run(restart)
        #expect(model.violations == [] && model.runs(RolloutModel.old))
    }

    @Test func tableThatNeedsAllReplicasRequiresConsent() throws {
        var model = RolloutModel(seed: 5, hosts: 3)
        model.groups[0].tableQuorum = 3
        #expect(throws: DeployError.self) { try model.plan(upgrade) }
        var forced = upgrade
        forced.allowsDowntime = true
        try model.run(forced)
        #expect(model.violations == [] && model.runs(RolloutModel.new))
    }

    @Test func keepsAnOperatorsMaintenance() throws {
        var model = RolloutModel(seed: 6, hosts: 3)
        model.maintenance = ["node-h1"]
        #expect(throws: DeployError.self) { try model.plan(restart) }
        try model.run(RolloutRequest(.restart(hosts: ["h1"], roles: [.node])))
        #expect(model.maintenance == ["node-h1"])
        #expect(model.processes.filter { $1.starts > 0 }.map(\.key) == ["node-h1"])
    }

    @Test func daemonsThatCameUpSinceThePlanRestartOneByOne() throws {
        var model = RolloutModel(seed: 9, hosts: 3)
        let late = ["node-h0", "node-h1"]
        for name in late { model.processes[name]!.isRunning = false }
        model.disturb = { for name in late { $0.processes[name]!.isRunning = true } }
        try model.run(restart)
        #expect(model.violations == [] && model.isClean)
    }

    @Test func deliberatelyStoppedDaemonsStayStopped() throws {
        var model = RolloutModel(seed: 10, hosts: 3)
        (model.disabled, model.maintenance) = (["router-h0"], ["node-h1"])
        for name in ["router-h0", "node-h1"] { model.processes[name]!.isRunning = false }
        var forced = restart
        forced.allowsDowntime = true
        #expect(try model.plan(forced).stages.flatMap { $0.batches.joined() }.count == 7)
        try model.run(RolloutRequest(.restart(hosts: ["h1"], roles: [.node])))
        #expect(model.processes["node-h1"]!.isRunning)
    }

    @Test func upgradeSkipsAHostThatIsNotSetUp() throws {
        let model = RolloutModel(seed: 11, hosts: 4)
        var hosts = model.hosts
        hosts["h3"] = HostFacts(name: "h3")
        let plan = try RolloutPlan(upgrade, model.topology, hosts: hosts, cluster: model.cluster)
        #expect(plan.stages.flatMap(\.hosts).sorted() == ["h0", "h1", "h2"])
    }

    @Test func rollsBackACompleteOutage() throws {
        var model = RolloutModel(seed: 7)
        try model.run(upgrade)
        for name in model.processes.keys { model.processes[name]!.isRunning = false }
        try model.run(rollback)
        #expect(model.runs(RolloutModel.old) && model.isClean)
    }

    @Test func widerRestartDoesNotContinueANarrowerOne() throws {
        var model = RolloutModel(seed: 8, hosts: 3)
        try model.run(RolloutRequest(.restart(hosts: [], roles: [.router])), limit: 12)
        try model.run(restart)
        #expect(model.processes.values.allSatisfy { $0.starts > 0 } && model.isClean)
    }
}
