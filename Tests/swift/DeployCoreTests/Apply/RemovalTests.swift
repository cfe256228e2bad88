// What `apply` does with removals, and with hosts that return after one.

import KVBase
import Testing

@testable import DeployCore

struct RemovalTests {
    private static let three = ApplyModel.topology()
    private static let four = ApplyModel.topology(hosts: [1, 2, 3, 4])
    private static let full = {
        var topology = four
        topology.backup = .init(destination: "/mnt/backup")
        topology.prometheus = .init(host: "db2")
        topology.prometheus?.alertmanagers = [SocketAddress(host: "10.0.0.9", port: 9093)]
        topology.haproxy = .init(host: "db1")
        return topology
    }()

    private var model = ApplyModel()

    private func refusals(_ topology: Topology) -> [ApplyRemark.Code] {
        let plan = model.plan(topology)
        #expect(plan.refusals.isEmpty || plan.steps.isEmpty)
        return plan.refusals.map(\.code)
    }

    private func removals(_ change: (inout Topology) -> Void) -> [String] {
        var topology = Self.full
        change(&topology)
        return model.plan(topology).removals.map { "\($0.kind): \($0.text)" }
    }

    init() {
        model.options.removable = []
        model.apply(Self.three)
        model.apply(Self.full)
    }

    @Test func eachRemovalIsMarked() {
        #expect(removals { _ in } == [])
        #expect(removals { $0.hosts.removeLast() } == ["hosts: the host db4"])
        #expect(removals { $0.hosts[3].daemons.removeLast() } == ["hosts: the router router-db4"])
        #expect(removals { $0.haproxy = nil } == ["hosts: \(Topology.HAProxy.unit)"])
        #expect(removals { $0.backup = nil } == ["backup: the backup"])
        #expect(
            removals { $0.prometheus?.alertmanagers = [] } == ["monitoring: the delivery of alerts"]
        )
        #expect(
            removals { $0.prometheus = nil } == [
                "monitoring: the delivery of alerts", "monitoring: \(Topology.Prometheus.unit)",
            ])
        #expect(removals { $0.prometheus?.host = "db3" } == [])
        #expect(removals { $0.backup?.destination = "/mnt/other" } == [])
    }

    @Test(arguments: Removal.Kind.allCases)
    mutating func everyKindNeedsItsFlag(omitted: Removal.Kind) {
        #expect(refusals(Self.three) == [.removal])
        model.options.removable = Set(Removal.Kind.allCases).subtracting([omitted])
        #expect(refusals(Self.three) == [.removal])
        model.options.removable.insert(omitted)
        model.apply(Self.three)
        #expect(model.defects(Self.three) == [])
        model.options.removable = []
        #expect(refusals(Self.three) == [])
    }

    @Test mutating func anInterruptedRunContinuesWithTheSameFlags() throws {
        model.options.removable = Set(Removal.Kind.allCases)
        let steps = model.plan(Self.three).steps
        try #require(!steps.isEmpty)
        for step in steps {
            model.run(step)
            try #require(refusals(Self.three) == [], "after \(step)")
        }
    }

    @Test mutating func aServiceOnAnUnreachableHostIsNotRemovedUnasked() {
        var next = Self.full
        next.prometheus = nil
        model.down = ["db2"]
        model.apply(next)
        model.down = []
        #expect(model["db2"].facts.units[Topology.Prometheus.unit]?.isEnabled == true)
        #expect(refusals(next) == [.removal])
    }

    @Test mutating func aHostNeedsTheFlagFromItsFirstStepOn() {
        var five = Self.full
        five.hosts = ApplyModel.topology(hosts: [1, 2, 3, 4, 5]).hosts
        for step in model.plan(five).steps {
            model.run(step)
            #expect(refusals(Self.full) == [.removal], "after \(step)")
        }
    }

    @Test mutating func aRemovedHostRejoinsDespiteInterruptions() throws {
        let moved = ApplyModel.topology(hosts: [1, 2, 3, 4], controllers: [1, 2, 4])
        model = ApplyModel(moved)
        model.apply(Self.three)
        #expect(refusals(moved) == [.staleData, .staleData])
        model.options.rejoining = ["db4"]
        let steps = model.plan(moved).steps
        try #require(steps.count { $0.description?.action == "setAside" } == 2)
        for step in steps {
            model.run(step)
            var resumed = model
            resumed.apply(moved)
            let defects = resumed.defects(moved)
            try #require(defects == [], "after \(step)")
        }
    }

    @Test mutating func dataThatIsInUseOrOnAMountPointIsNotSetAside() {
        model = ApplyModel(Self.four)
        model.apply(Self.three)
        model.options.rejoining = ["db4"]
        let (node, stopped) = (Self.four.hosts[3].nodes[0], model["db4"])
        model["db4"].facts.units[node.unit] = UnitFacts()
        #expect(refusals(Self.four) == [.staleData])
        model["db4"] = stopped
        model["db4"].facts.directories[node.disks[0]]?.mountPoint = node.disks[0]
        #expect(refusals(Self.four) == [.staleData])
    }
}
