// What `apply` does with outdated files, removals, and hosts that return after one.

import KVBase
import Testing

@testable import DeployCore

struct OutdatedFileTests {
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

    /// Chooses the copy of the file that the next runs use.
    private mutating func use(_ name: String, at place: String = "anna", _ time: Int64) {
        model.options.file = FileStamp(entries: [name], place: place, modified: time)
    }

    private func refusals(_ topology: Topology) -> [ApplyRemark.Code] {
        let plan = model.plan(topology)
        #expect(plan.refusals.isEmpty || plan.steps.isEmpty)
        return plan.refusals.map(\.code)
    }

    private func removals(_ change: (inout Topology) -> Void) -> [String] {
        var topology = Self.full
        change(&topology)
        return model.plan(topology).removals.map { "\($0.kind): \($0.part)" }
    }

    init() {
        use("three", 10)
        model.apply(Self.three)
        use("full", 20)
        model.apply(Self.full)
    }

    @Test(arguments: [true, false]) mutating func eachRemovalIsMarked(hasHistory: Bool) {
        if !hasHistory { for host in Self.full.hosts { model[host.name].inventory?.history = nil } }
        #expect(removals { _ in } == [])
        #expect(removals { $0.hosts.removeLast() } == ["hosts: host db4"])
        #expect(removals { $0.hosts[3].daemons.removeLast() } == ["hosts: router router-db4"])
        #expect(removals { $0.haproxy = nil } == ["hosts: \(Topology.HAProxy.unit)"])
        #expect(removals { $0.backup = nil } == ["backup: backup"])
        #expect(removals { $0.prometheus?.alertmanagers = [] } == ["monitoring: alerting"])
        #expect(
            removals { $0.prometheus = nil } == [
                "monitoring: alerting", "monitoring: \(Topology.Prometheus.unit)",
            ])
        #expect(removals { $0.prometheus?.host = "db3" } == [])
        #expect(removals { $0.backup?.destination = "/mnt/other" } == [])
    }

    @Test mutating func aSupersededFileNeedsEveryFlag() {
        use("three", at: "old", 10)
        #expect(refusals(Self.three) == [.superseded, .removal])
        model.options.reverts = true
        #expect(refusals(Self.three) == [.removal])
        model.options.removable = [.hosts, .backup]
        #expect(refusals(Self.three) == [.removal])
        model.options.removable = Set(Removal.Kind.allCases)
        #expect(model.apply(Self.three).notes.map(\.code).contains(.earlierFile))
        #expect(model.defects(Self.three) == [])
        #expect(model.plan(Self.three).removals == [])
    }

    @Test mutating func theCurrentFileRemovesUnlessTheFlagForbidsIt() {
        use("three", 30)
        #expect(refusals(Self.three) == [])
        model.options.removable = []
        #expect(refusals(Self.three) == [.removal])
    }

    @Test mutating func anInterruptedRunContinuesWithoutItsFlags() throws {
        use("three", at: "old", 10)
        (model.options.reverts, model.options.removable) = (true, Set(Removal.Kind.allCases))
        let steps = model.plan(Self.three).steps
        (model.options.reverts, model.options.removable) = (false, nil)
        try #require(!steps.isEmpty)
        for step in steps {
            model.run(step)
            try #require(refusals(Self.three) == [], "after \(step)")
        }
    }

    @Test mutating func hostsThatAreBehindOrUnreachableHideNothing() {
        var next = Self.full
        next.clusterSettings = ["repair": "propose"]
        use("next", 30)
        model.down = ["db1"]
        model.apply(next)
        model.down = ["db2"]
        use("full", at: "old", 20)
        #expect(refusals(Self.full) == [.superseded])
        use("edited", at: "old", 25)
        next.prometheus = nil
        #expect(refusals(next) == [.removal])
    }

    @Test mutating func aHostThatNeverJoinedNeedsNoConsent() {
        var five = Self.full
        five.hosts = ApplyModel.topology(hosts: [1, 2, 3, 4, 5]).hosts
        use("five", at: "bob", 30)
        let steps = model.plan(five).steps
        model.run(steps[0])
        use("full", 20)
        #expect(refusals(Self.full) == [])
        for step in steps.dropFirst().dropLast() { model.run(step) }
        #expect(refusals(Self.full) == [.removal])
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
