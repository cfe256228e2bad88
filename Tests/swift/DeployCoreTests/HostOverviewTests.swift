import Testing
import TopologyFile

@testable import DeployCore

struct HostOverviewTests {
    @Test func aHostShowsWhatItRuns() throws {
        let topology = try TopologyFile.parse(
            topologyText(
                db3:
                    "zone: c, nodes: [{name: a, disks: [/srv/a]}, {name: b, disks: [/srv/b], spare: true, settings: {zone: d, listen.rpc: ':7410', listen.admin: ':7411'}}]",
                top: "haproxy: db3"))
        let host = HostOverview(topology.hosts[2], in: topology)
        #expect(host.roles == ["controller", "node", "router", "haproxy"])
        #expect(host.zone == "c,d" && host.disks == ["/srv/a", "/srv/b"] && host.spares == ["b"])
    }

    @Test(
        arguments: [
            ("c", []), ("rack #1 {5$}", []), ("$ZONE", [.zoneName]), ("eu-${AZ}", [.zoneName]),
            ("{{ zone }}", [.zoneName]), ("A", [.zoneName, .zoneLoss, .zoneLoss]),
        ] as [(String, [CheckFinding.Code])])
    func aDoubtfulZoneIsReportedButApplied(zone: String, codes: [CheckFinding.Code]) throws {
        let topology = try TopologyFile.parse(topologyText(db3: "zone: '\(zone)'"))
        let findings = LayoutChecks.findings(topology)
        #expect(findings.map(\.code) == codes && findings.allSatisfy { $0.severity == .warning })
        let plan = ApplyModel().plan(topology)
        #expect(plan.changesAnything)
        #expect(plan.notes.contains { $0.code == .zoneName } == !codes.isEmpty)
    }
}
