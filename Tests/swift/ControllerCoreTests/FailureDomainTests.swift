// Spreading replicas over zones and hosts, and reporting where that failed.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct FailureDomainTests {
    /// From "ZONE/HOST ZONE/HOST ...". Nodes are numbered from 1.
    private func locations(_ text: String) -> [(node: NodeID, location: Location)] {
        text.split(separator: " ").enumerated().map { index, word in
            let names = word.split(separator: "/", omittingEmptySubsequences: false)
            return (
                NodeID(UInt32(index + 1)), Location(zone: String(names[0]), host: String(names[1]))
            )
        }
    }

    @Test(arguments: [
        ("a/x a/x a/y a/y a/z a/z", [1, 3, 5]),
        ("/x /x /y /y /z /z", [1, 3, 5]),
        // A new zone goes before a new host.
        ("a/x a/y b/x c/x", [1, 3, 4]),
        ("a/x a/x b/y b/y b/z", [1, 3, 5]),
        // Better a shared zone than a shared host whose zone is not named.
        ("/x /x a/y a/z", [1, 3, 4]),
        ("/x /x /x", [1, 2, 3]),
    ])
    func aNewGroupSpreadsOverZonesThenHosts(nodes: String, expected: [Int]) {
        let sites = locations(nodes).map {
            ReplicaPlacer.Site(
                node: $0.node, zone: $0.location.zone, host: $0.location.host, disks: [.init()])
        }
        var placer = ReplicaPlacer(sites, reservedPercent: 0)
        #expect(placer.form(count: 3, space: .any).map { Int($0.node.rawValue) } == expected)
    }

    /// The group is on the first `replicas` nodes.
    @Test(arguments: [
        ("/ / /", 3, ""),
        ("a/x a/x a/x a/x", 3, ""),
        ("a/x b/x c/x", 3, ""),
        ("a/x b/y c/z", 1, ""),
        ("a/ a/ b/ c/", 3, "zone a avoidable"),
        ("a/ a/ b/ b/", 3, "zone a"),
        ("a/x a/x a/y a/z", 3, "host x avoidable"),
        ("a/x a/x b/y b/z", 3, "zone a, host x avoidable"),
        ("a/ a/ b/ b/ c/", 5, ""),
        ("a/ a/ a/ b/ c/", 5, "zone a"),
        ("a/ a/ a/ b/ c/ c/", 5, "zone a avoidable"),
        ("a/ a/ b/ b/", 4, "zone a, zone b"),
    ])
    func aDomainThatAQuorumNeedsIsARisk(nodes: String, replicas: Int, expected: String) {
        let all = locations(nodes)
        let risks = FailureDomains(locations: all)
            .risks(of: [(GroupID(1), all.prefix(replicas).map(\.node))])
        let texts = risks.map { $0.domain.description + ($0.isAvoidable ? " avoidable" : "") }
        #expect(texts.joined(separator: ", ") == expected)
        #expect((risks.warning == nil) == expected.isEmpty)
    }

    @Test func idsAgreeWithTheOverlap() {
        let all = locations("/ / /x /x /y a/y a/y a/z b/z")
        let domains = FailureDomains(locations: all)
        for one in all {
            for other in all where other.node != one.node {
                func shares(_ kind: FailureDomain.Kind) -> Int {
                    domains.id(of: kind, at: one.node) == domains.id(of: kind, at: other.node)
                        ? 1 : 0
                }
                #expect(
                    16 * shares(.zone) + shares(.host)
                        == one.location.overlap(with: [other.location]))
            }
        }
    }

    @Test func aWarningNamesOnlyTheFirstGroups() {
        let all = locations("a/ a/ b/")
        let risks = FailureDomains(locations: all)
            .risks(of: (1...100).map { (GroupID($0), all.map(\.node)) })
        #expect(risks.map(\.groupList) == ["groups 1, 2, 3, 4, 5, 6, 7, 8 and 92 more"])
    }

    @Test(arguments: [
        ("10.0.0.2:7410", "10.0.0.2"), ("[fd00::2]:1", "fd00::2"), ("db-1:1", "db-1"),
        ("127.0.0.2:1", ""), ("localhost:1", ""), ("0.0.0.0:1", ""), ("nonsense", ""),
    ])
    func theHostComesFromTheStoredAddress(address: String, host: String) throws {
        let bench = try ControllerBench()
        bench.register(1, ControllerBench.registration("node-1"))
        var node = try #require(bench.controller.nodes.elements.first)
        node.record.rpcAddress = address
        #expect(node.location.host == host)
    }
}

@Suite(.simulation) struct DomainSpreadTests {
    /// Three hosts of one zone with two nodes each. `late`: nodes that are not started.
    private func cluster(late: [Int] = []) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = 6
        options.zones = ["rack"]
        options.hosts = ["x", "x", "y", "y", "z", "z"]
        let simulation = ClusterSimulation(seed: 1, options)
        for index in late { simulation.crash(node: index) }
        simulation.run(for: .seconds(5))
        return simulation
    }

    private func risks(_ simulation: ClusterSimulation) throws -> [DomainRisk] {
        let controller = try #require(simulation.controller)
        try #require(controller.groups.elements.count == 2)
        return FailureDomains(controller.nodes).risks(in: controller.groups)
    }

    private func log(_ simulation: ClusterSimulation) -> Comment {
        "\(simulation.store.durable.decisions.map(\.text).joined(separator: "\n"))"
    }

    @Test func repairKeepsHostsApart() throws {
        let simulation = cluster()
        #expect(try risks(simulation) == [])
        simulation.crash(node: 4)
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.operations.map(\.new.node) == [simulation.nodes[5].id])
        #expect(try risks(simulation) == [], log(simulation))
    }

    @Test(arguments: ["auto", "propose", "off"])
    func aThirdHostEndsTheRisk(mode: String) throws {
        let simulation = cluster(late: [4, 5])
        #expect(try risks(simulation).filter { !$0.isAvoidable }.flatMap(\.groups).count == 2)
        simulation.operate(1, .configure(name: "repair", value: mode))
        simulation.operate(2, .configure(name: "rebalance", value: "off"))
        simulation.run(for: .seconds(1))
        for index in [4, 5] { simulation.start(node: index) }
        simulation.run(for: .seconds(45))
        let expected: [OperationRecord.Step] =
            mode == "auto" ? [.done, .done] : mode == "propose" ? [.proposed, .proposed] : []
        #expect(simulation.store.durable.operations.map(\.step) == expected, log(simulation))
        let left = try risks(simulation).filter(\.isAvoidable).flatMap(\.groups)
        #expect(left.count == (mode == "auto" ? 0 : 2))
    }

    @Test func aPlanWarnsAndRebalanceSeparatesTheReplicasAgain() throws {
        let simulation = cluster()
        // The groups swap nodes, so every node still has one replica.
        for (request, old, new) in [(UInt64(1), 0, 2), (2, 2, 0)] {
            let controller = try #require(simulation.controller)
            let group = GroupID(UInt32(request))
            let members = controller.groups[group]?.record.placements.map(\.node) ?? []
            let from = try #require(
                simulation.nodes[old...old + 1].first { members.contains($0.id) })
            let to = try #require(
                simulation.nodes[new...new + 1].first { !members.contains($0.id) })
            simulation.operate(request, .replace(node: from.name, group: group, with: to.name))
            simulation.run(for: .seconds(12))
        }
        #expect(try risks(simulation).map(\.domain.name) == ["y", "x"], log(simulation))
        #expect(log(simulation).rawValue.contains("losing host y would stop group 1"))
        simulation.operate(3, .rebalance)
        simulation.run(for: .seconds(20))
        #expect(try risks(simulation) == [], log(simulation))
    }
}
