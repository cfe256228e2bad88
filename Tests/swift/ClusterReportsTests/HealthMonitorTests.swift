// The findings of `kvctl doctor`.

import AdminAPI
import BackupCore
import ClusterReports
import ControllerCore
import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ControllerKit

@Suite struct HealthMonitorTests {
    private let cluster = ClusterSimulation.withTables()

    @Test func aFillingDiskSaysHowLongItLasts() throws {
        let filling = FillingCluster(nodes: 3, room: 3 << 30)
        func texts() throws -> [String] { try filling.simulation.findings(.diskFull).map(\.text) }
        filling.run(seconds: 5, growth: 0)
        #expect(try texts().count { $0.hasSuffix("% full") } == 3)
        filling.run(seconds: 40, growth: 10 << 20)
        #expect(try texts().count { $0.hasSuffix("will refuse writes in about 5 min") } == 3)
    }

    @Test func lostNodesDegradeGroupsAndThenStopThem() throws {
        func counts() throws -> [Int] {
            try [.nodeDown, .underReplicated, .groupUnavailable].map {
                try cluster.findings($0).count
            }
        }
        let groups = try cluster.views().controller.groups.count
        #expect(try counts() == [0, 0, 0])
        cluster.crash(node: 0)
        cluster.run(for: .seconds(10))
        #expect(try counts() == [1, groups, 0])
        cluster.crash(node: 1)
        // Makes the simulated leaders check their quorum.
        cluster.part { _ in 0 }
        cluster.run(for: .seconds(10))
        #expect(try counts() == [2, 0, groups])
        #expect(try cluster.findings(.nodeDown).allSatisfy { $0.advice.hasSuffix("no quorum") })
        let outages = try cluster.findings(.groupUnavailable)
        #expect(outages.allSatisfy { $0.severity == .critical && $0.isRootCause })
        #expect(outages.flatMap(\.subjects).contains(.table("orders")))
        for node in 0...1 { cluster.start(node: node) }
        cluster.run(for: .seconds(10))
        #expect(try counts() == [0, 0, 0])
    }

    @Test func aGracePeriodIsReportedWithItsEnd() throws {
        let cluster = ClusterSimulation(seed: 1)
        cluster.run(for: .seconds(6))
        cluster.stop(node: 0)
        cluster.run(for: .seconds(7))
        #expect(try cluster.findings(.nodeDown).first?.advice.contains("stopped cleanly") == true)
        cluster.run(for: .seconds(13))
        let finding = try #require(try cluster.findings(.repairSuspended).first)
        #expect(finding.identity.subjects == [.node("node-1")] && finding.severity == .notice)
        #expect(finding.text.contains("stopped cleanly") && finding.text.contains("within 28"))
    }

    /// The controller runs on 10.0.0.1, but lists a wildcard address.
    @Test(arguments: [("10.0.0.1", 0), ("10.0.0.2", 1)])
    func theHostOfASingleControllerIsNeverDown(host: String, count: Int) throws {
        var options = ClusterSimulation.Options()
        (options.nodes, options.hosts) = (5, [host, host])
        let cluster = ClusterSimulation(seed: 1, options)
        cluster.run(for: .seconds(6))
        for node in 0...1 { cluster.crash(node: node) }
        cluster.run(for: .seconds(10))
        let own = ControllerView(
            name: "c1", rpc: "0.0.0.0:7400", admin: "", isActive: true, term: 1, role: "leader",
            reachable: true, lag: 0, state: "member")
        #expect(try cluster.findings(.hostDown) { $0.controllers = [own] }.count == count)
    }

    @Test func onlyTablesWithoutRedundancyAreNamed() throws {
        cluster.create("cache", replicas: 1)
        let subjects = try cluster.findings(.tooFewReplicas).flatMap(\.subjects)
        #expect(subjects.filter { $0.kind == .table } == [.table("cache")])
    }

    @Test(arguments: [
        ("member", true, "10.0.0.2:1", 0), ("member", true, "0.0.0.0:1", 1),
        ("member", false, "10.0.0.2:1", 1), ("empty", true, "10.0.0.2:1", 1),
        ("joining", false, "10.0.0.2:1", 1), ("leaving", true, "10.0.0.2:1", 1),
    ])
    func controllersMustBeReachableMembers(
        state: String, isReachable: Bool, rpc: String, count: Int
    ) throws {
        let own = ControllerView(
            name: "c1", rpc: "10.0.0.1:1", admin: "", isActive: true, term: 1, role: "leader",
            reachable: true, lag: 0, state: "member")
        var other = own
        (other.name, other.state, other.reachable, other.rpc) = ("c2", state, isReachable, rpc)
        let found = try cluster.findings(.controllerMissing) {
            ($0.controllers, $0.hasExternalHost) = ([own, other], true)
        }
        #expect(
            found.flatMap(\.identity.subjects) == Array(repeating: .controller("c2"), count: count))
    }

    @Test func clocksBeyondTheBoundAreSkewed() throws {
        let found = try cluster.findings(.clockSkew) {
            $0.clocks = ClockSkewCheck(
                offsets: [.node("a"): 1_000_000, .node("b"): -1_000_001, .router("c"): 1_000_001],
                bound: .milliseconds(1))
        }
        #expect(found.flatMap(\.identity.subjects) == [.node("b"), .router("c")])
    }

    @Test func aJumpOfMostClocksIsCriticalAndBlamesNoDaemon() throws {
        let check = ClockSkewCheck(offsets: [.node("a"): 9], bound: .zero, jump: 9)
        #expect(
            try cluster.findings(.clocksJumped) { $0.clocks = check }.map(\.severity) == [.critical]
        )
        #expect(try cluster.findings(.clockSkew) { $0.clocks = check }.isEmpty)
    }

    @Test func eachInputRaisesItsFinding() throws {
        let cases: [(FindingCode, (inout HealthInputs) -> Void)] = [
            (.staleBackendSettings, { $0.staleSettings = "set metadata = etcd" }),
            (.daemonRefused, { $0.refusedHosts = [("10.0.0.9", "expired")] }),
            (
                .strayController,
                { $0.strayControllers = [.init(name: "c9", address: "h:1", isNewer: true)] }
            ),
            (
                .metadataBackupLagging,
                {
                    $0.metadataBackup = .init(
                        destination: "b", lagMillis: 10_000, isEstablished: true, problem: nil)
                }
            ),
        ]
        for (code, change) in cases {
            #expect(
                try [cluster.findings(code).count, cluster.findings(code, change).count] == [0, 1],
                "\(code)")
        }
    }
}

@Suite struct DataBackupFindingTests {
    private let cluster = ClusterSimulation.withTables(backsUpData: true)

    private func severities(_ code: FindingCode, _ change: (inout DataBackupState) -> Void) throws
        -> [FindingSeverity]
    {
        var state = DataBackupState(destination: "b", isEncrypted: false)
        state.summary = DataBackupSummary(at: 1)
        change(&state)
        return try cluster.findings(code) { $0.dataBackup = state }.map(\.severity)
    }

    @Test func onlyARetentionProblemIsANotice() throws {
        let code = FindingCode.dataBackupMaintenance
        #expect(try severities(code) { _ in } == [])
        #expect(try severities(code) { $0.summary?.retentionProblem = "locked" } == [.notice])
        #expect(try severities(code) { $0.summary?.sharingProblem = "not shared" } == [.warning])
        #expect(try severities(code) { $0.problem = "denied" } == [.warning])
        #expect(try severities(code) { $0.emptiedAfter = 5 } == [.warning])
        #expect(
            try cluster.findings(code).map(\.severity) == [.warning], "only nodes have a backup")
    }

    @Test func aGapIsAWarningOnceTheTableHadARecoveryPoint() throws {
        let table = try #require(cluster.controller?.tables.elements.first).id
        func gap(in table: TableID, after known: Sequencer) throws -> [FindingSeverity] {
            try severities(.dataBackupGap) {
                $0.summary?.holes = [
                    BackupHole(table: table, range: .all, known: known, isCut: true)
                ]
            }
        }
        #expect(try gap(in: table, after: .zero) == [.notice])
        #expect(try gap(in: table, after: Sequencer(endOf: 5_000_000)) == [.warning])
        #expect(try gap(in: TableID(99), after: .zero) == [], "a dropped table")
    }
}
