import DeployCore
import TestKit
import Testing
import TopologyFile

@Suite struct AdoptionTests {
    private static let controllers = "controllers = 10.0.1.3:7300, 10.0.1.2:7300, 10.0.1.1:7300"
    private static let socket = "[Socket]\nListenStream=\nListenStream=6379\n"

    /// Hosts as in docs/operate/install-by-hand.md, and a fourth with two nodes. All have the same hostname.
    private func hosts(routerLine: String = "") throws -> [InstalledHost] {
        try (1...4).map { number in
            let controller = """
                name = controller-\(number)
                data = /var/lib/rangekeeper/controller
                peers = \((1...3).map { "controller-\($0)=10.0.1.\($0):7300" }.joined(separator: ","))
                [security]
                mode = require
                [listen]
                rpc = :7300
                admin = :7301
                """
            let node = """
                name = node-\(number)
                data = /srv/disk1/rangekeeper,/srv/disk2/rangekeeper
                \(Self.controllers)
                zone = "rack #\(number)"  # upstairs
                cache = 1024MiB
                [join]
                controller = /var/lib/rangekeeper/controller
                [listen]
                rpc = :7400
                admin = :7401
                """
            let router =
                "name = router-\(number)\n\(Self.controllers)\n\(routerLine)\n[listen]\nadmin = :7501"
            let spare =
                "name = spare\ndata = /srv/s\nspare = on\n\(Self.controllers)\nlisten.rpc = 10.0.1.4:7410"
            let files: [(DaemonRole, String)] =
                number == 4
                ? [(.node, node), (.node, spare)]
                : [(.controller, controller), (.node, node), (.router, router)]
            var host = InstalledHost(
                ssh: "root@10.0.1.\(number)", hostname: "db.example", version: "0.3.0",
                daemons: try files.map { try #require(DaemonSettings($0, text: $1)) })
            (host.socketDropIns, host.socketOverride) = (Self.socket, Self.socket)
            return host
        }
    }

    private func cluster(_ hosts: [InstalledHost]) -> InstalledCluster {
        let members = hosts.enumerated().flatMap { index, host in
            host.daemons.map {
                InstalledCluster.Member(
                    $0.role, name: $0["name"] ?? "", addresses: ["10.0.1.\(index + 1):1"])
            }
        }
        return InstalledCluster(
            members: members, settings: ["cluster.name": "shop", "repair": "off"], isSecure: true)
    }

    @Test func theFileReproducesTheInstallation() throws {
        let hosts = try hosts()
        let adoption = try Adoption(cluster(hosts), hosts: hosts)
        let text = TopologyText.text(of: adoption)
        let topology = try TopologyFile.parse(text)
        #expect(topology == adoption.topology && adoption.warnings == [])
        for (host, installed) in zip(topology.hosts, hosts) {
            let files = topology.desired(host).files
            let generated = files.compactMap(\.settings)
            #expect(generated.count == installed.daemons.count)
            for (new, old) in zip(generated, installed.daemons) {
                #expect(Set(new.changes(from: old)).isSubset(of: ["join.controller"]))
            }
            for file in files where file.kind == .socket {
                #expect(file.isEquivalent(to: Self.socket))
            }
        }
        #expect(
            try Golden.difference([String(text.dropLast())], from: "adopted-topology.txt") == nil)
    }

    @Test func whatCannotBeExpressedIsAWarning() throws {
        var hosts = try hosts(routerLine: "auth.password = hunter2")
        hosts[0].socketOverride = Self.socket + "IPAddressDeny=any"
        let adoption = try Adoption(cluster(hosts), hosts: hosts)
        #expect(adoption.warnings.count == 4)
        #expect(!TopologyText.text(of: adoption).contains("hunter2"))
    }

    @Test(arguments: [
        ("db1", "10.0.1.4"), ("me@db1", "me@10.0.1.4"), ("ssh://me@db1:2", "ssh://me@10.0.1.4:2"),
    ])
    func otherHostsAreReachedLikeTheFirst(first: String, expected: String) throws {
        var hosts = try hosts()
        hosts[0].ssh = first
        #expect(cluster(hosts).destinations(missingFrom: hosts.dropLast()) == [expected])
        #expect(try Adoption(cluster(hosts), hosts: hosts + [hosts[1]]).topology.hosts.count == 4)
    }

    @Test func aNodeMustBeNamedLikeItsUnit() throws {
        var host = try hosts()[0]
        #expect(throws: DeployError.self) {
            try host.add(.init(role: .node, name: "a"), file: "name = b")
        }
    }

    @Test func aLostFileIsRecovered() throws {
        let original = try TopologyFile.parse(topologyText(db3: "disks: /d", top: "backup: /b"))
        let hosts = try original.hosts.map { host in
            var installed = InstalledHost(
                ssh: host.ssh, hostname: "vm", version: "0.4.0", daemons: [])
            for file in original.desired(host).files {
                if let daemon = host.daemons.first(where: { $0.settingsPath == file.path }) {
                    try installed.add(daemon, file: file.content)
                } else if file.kind == .socket {
                    (installed.socketDropIns, installed.socketOverride) = (
                        file.content, file.content
                    )
                }
            }
            return installed
        }
        let adoption = try Adoption(cluster(hosts), hosts: hosts)
        #expect(
            adoption.topology.hosts == original.hosts && adoption.topology.backup == original.backup
        )
        #expect(adoption.warnings.count == 1)
    }

    @Test func hostsMustMatchTheMembers() throws {
        let all = try hosts()
        let some = Array(all.dropLast())
        #expect(throws: DeployError.self) { try Adoption(cluster(all), hosts: some) }
        #expect(throws: DeployError.self) { try Adoption(cluster(some), hosts: all) }
    }
}
