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
            ("c", 0), ("rack #1 {5$}", 0), ("$ZONE", 1), ("eu-${AZ}", 1), ("{{ zone }}", 1),
            ("A", 3),
        ] as [(String, Int)])
    func aDoubtfulZoneIsReportedButApplied(zone: String, noteCount: Int) throws {
        let topology = try TopologyFile.parse(
            topologyText(db3: "zone: '\(zone)'", top: "backup: none"))
        #expect(LayoutChecks.findings(topology) == [])
        let notes = LayoutChecks.notes(topology)
        #expect(notes.count == noteCount)
        let plan = ApplyModel().plan(topology)
        #expect(plan.changesAnything)
        let planned = plan.notes.filter { $0.code == .zoneName }
        #expect(planned == notes)
    }
}
