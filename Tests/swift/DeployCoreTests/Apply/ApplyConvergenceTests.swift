// Interrupted runs of `apply` converge, and no step on the way is unsafe.

import KVBase
import Testing

@testable import DeployCore

struct ApplyConvergenceTests {
    enum Scenario: CaseIterable {
        case create, addHost, removeHost, replaceDeadHost, growControllers, swapOneOfFive, settings,
            rejoin

        var start: (ApplyModel, Topology) {
            let three = ApplyModel.topology()
            switch self {
            case .create: return (ApplyModel(), withServices(three))
            case .addHost: return (ApplyModel(three), ApplyModel.topology(hosts: [1, 2, 3, 4]))
            case .removeHost:
                return (ApplyModel(withServices(ApplyModel.topology(hosts: [1, 2, 3, 4]))), three)
            case .replaceDeadHost:
                var model = ApplyModel(three)
                model.down = ["db3"]
                return (model, ApplyModel.topology(hosts: [1, 2, 4], controllers: [1, 2, 4]))
            case .growControllers: return (ApplyModel(ApplyModel.topology(controllers: [2])), three)
            case .swapOneOfFive:
                let hosts = Array(1...6)
                return (
                    ApplyModel(ApplyModel.topology(hosts: hosts, controllers: Array(1...5))),
                    ApplyModel.topology(hosts: hosts, controllers: Array(2...6))
                )
            case .settings:
                let next = three.changing(.node) { $0.settings["log.level"] = "debug" }
                    .changing(.router) { $0.settings["listen.resp"] = ":7000" }
                    .changing(.controller) { $0.settings["ill.after"] = "1m" }
                return (ApplyModel(three), next)
            case .rejoin:
                var model = ApplyModel(three)
                model.wipe("db1")
                model.options.rejoining = ["db1"]
                return (model, three)
            }
        }
    }

    @Test(arguments: Scenario.allCases) func interruptionAtEveryStep(_ scenario: Scenario) throws {
        var (model, topology) = scenario.start
        let plan = model.plan(topology)
        try #require(plan.changesAnything, "\(plan.refusals)")
        for step in plan.steps {
            model.run(step)
            var resumed = model
            resumed.apply(topology)
            let defects = resumed.defects(topology)
            try #require(defects == [], "after \(step)")
        }
        #expect(model.defects(topology) == [])
    }

    /// Each run is killed several times, with the hosts at different points of a parallel batch.
    @Test(arguments: 1...4 as ClosedRange<UInt64>) func randomHistories(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var model = ApplyModel()
        var (hosts, controllers) = ([1, 2, 3], [1, 2, 3])
        for round in 0..<5 {
            // One controller stays, and a host that was one does not become one again.
            let kept = controllers.randomElement(using: &random)!
            let former = hosts.filter {
                !controllers.contains($0)
                    && model["db\($0)"].daemons["kvcontrollerd.service"] != nil
            }
            hosts =
                [kept]
                + (1...7).filter { $0 != kept }.shuffled(using: &random).prefix(
                    2 + Int(random.below(3)))
            let candidates = hosts.filter { !former.contains($0) }
            controllers = Array(
                candidates.prefix(
                    [1, 3, 5].filter { $0 <= candidates.count }.randomElement(using: &random)!))
            var topology = ApplyModel.topology(hosts: hosts, controllers: controllers)
            if random.chance(1, in: 2) { topology = withServices(topology) }
            if random.chance(1, in: 2) {
                topology = topology.changing(.node) { $0.settings["cache"] = "1GiB" }
            }
            if random.chance(1, in: 2) {
                topology = topology.changing(.router) { $0.settings["clients.max"] = "7" }
            }
            model.secretDigest = "\(random.below(2))"
            for _ in 0..<3 {
                let steps = model.plan(topology).batches.flatMap { interleave($0, &random) }
                for step in steps.prefix(Int(random.below(UInt64(steps.count + 1)))) {
                    model.run(step)
                }
            }
            model.apply(topology)
            let defects = model.defects(topology)
            try #require(
                defects == [], "round \(round): hosts \(hosts), controllers \(controllers)")
            for number in 1...7 where !hosts.contains(number) { model.wipe("db\(number)") }
        }
    }

    @Test func aRemovalCanBeCancelledUntilTheNodeIsRemoved() throws {
        let four = ApplyModel.topology(hosts: [1, 2, 3, 4])
        var model = ApplyModel(four)
        for step in model.plan(ApplyModel.topology()).steps {
            model.run(step)
            var reverted = model
            let refusals = reverted.apply(four).refusals.map(\.code)
            if model.cluster?.node("node-db4") == nil {
                #expect(refusals == [.staleData])
            } else {
                let defects = reverted.defects(four)
                try #require(defects == [], "after \(step)")
            }
        }
    }

    @Test func anAdditionCanBeAbandonedAtEveryStep() throws {
        let three = ApplyModel.topology()
        var model = ApplyModel(three)
        for step in model.plan(ApplyModel.topology(hosts: [1, 2, 3, 4])).steps {
            model.run(step)
            var reverted = model
            reverted.apply(three)
            let defects = reverted.defects(three)
            try #require(defects == [], "after \(step)")
        }
    }

    @Test func anUnreachableHostPostponesRestarts() {
        var model = ApplyModel(ApplyModel.topology())
        let next = ApplyModel.topology(hosts: [1, 2, 3, 4]).changing(.node) {
            $0.settings["cache"] = "1GiB"
        }
        model.down = ["db2"]
        #expect(model.apply(next).unreachable == ["db2"])
        #expect(model.cluster?.node("node-db4") != nil)
        model.down = []
        model.apply(next)
        #expect(model.defects(next) == [])
    }

    @Test func aStoppedClusterIsStartedInsteadOfCreated() {
        let topology = ApplyModel.topology()
        var model = ApplyModel(topology)
        for host in topology.hosts {
            for daemon in host.daemons { model.stop(daemon.unit, on: host.name) }
        }
        #expect(model.plan(topology).isPartial)
        model.apply(topology)
        #expect(model.defects(topology) == [])
    }

    private func interleave(_ batch: [ApplyStep], _ random: inout SeededRandom) -> [ApplyStep] {
        var queues = Dictionary(grouping: batch, by: \.localHost)
        return batch.map(\.localHost).shuffled(using: &random).map { queues[$0]!.removeFirst() }
    }
}

private func withServices(_ topology: Topology) -> Topology {
    var topology = topology
    topology.prometheus = .init(host: topology.hosts[topology.hosts.count - 1].name)
    topology.alertmanager = .init(host: topology.hosts[1].name, receiver: [.slack(.file("url"))])
    topology.haproxy = .init(host: topology.hosts[0].name)
    topology.backup = .init(destination: "/mnt/backup", key: .file("key"))
    topology.clusterSettings = ["repair": "propose"]
    return topology
}
