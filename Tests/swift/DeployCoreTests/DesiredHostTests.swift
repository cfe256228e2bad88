import TestKit
import Testing
import TopologyFile

@testable import DeployCore

@Suite struct DesiredHostTests {
    /// What db1 must do when the end of the file changes, by unit.
    private func effects(from old: String = "", to new: String) throws -> [String: ChangeEffect] {
        let files = try [old, new].map { top in
            let topology = try TopologyFile.parse(topologyText(top: top))
            return topology.desired(topology.hosts[0]).files
        }
        let effects = files[1].map { file in
            (file.unit, file.effect(replacing: files[0].first { $0.path == file.path }?.content))
        }
        return Dictionary(effects, uniquingKeysWith: max).filter { $0.value != .nothing }
    }

    @Test func generatedFiles() throws {
        let top = """
              - {name: db4, address: db4.example, roles: router, settings: {router: {proxy.from: "fd00::3"}}}
            backup: /mnt/backup
            prometheus: {host: db3, alertmanagers: ["alerts:9093"]}
            haproxy: db3
            """
        let topology = try TopologyFile.parse(
            topologyText(
                db3: "zone: 'rack #3', disks: [/srv/a, /srv/b]", address: "'fd00::3'", top: top))
        let lines = topology.hosts[2...].flatMap { host in
            topology.desired(host).files.map {
                "==> \(host.name):\($0.path)\n\($0.content.dropLast())"
            }
        }
        #expect(try Golden.difference(lines, from: "deployed-files.txt") == nil)
    }

    @Test func addingAHostOnlyReloadsPrometheusAndHAProxy() throws {
        let services = "prometheus: db1\nhaproxy: db1"
        var expected = [
            Topology.Prometheus.unit: ChangeEffect.reload, Topology.HAProxy.unit: .reload,
        ]
        #expect(
            try effects(from: services, to: "  - {name: db4, address: 10.0.1.4}\n" + services)
                == expected)
        // The first host name also starts the resolver.
        expected[Topology.HAProxy.resolverUnit] = .restart
        #expect(
            try effects(from: services, to: "  - {name: db4, address: db4}\n" + services)
                == expected)
    }

    @Test func aChangeHasTheSmallestSufficientEffect() throws {
        let node = "kvnode@node-db1.service"
        #expect(try effects(to: "settings: {node: {cache: 131072KiB}}") == [:])
        #expect(try effects(to: "settings: {node: {copy.rate: 1GiB}}") == [node: .reload])
        #expect(try effects(to: "settings: {node: {admin.open: []}}") == [node: .reload])
        #expect(
            try effects(to: "settings: {node: {copy.rate: 1GiB, cache: 1GiB}}") == [node: .restart])
        #expect(try effects(from: "settings: {node: {cache: 1GiB}}", to: "") == [node: .restart])
        #expect(
            try effects(to: "settings: {router: {listen.resp: ':1'}}") == [
                "kvrouter.socket": .restart
            ])
        #expect(try effects(to: "haproxy: db2") == ["kvrouter.service": .restart])
        #expect(
            try effects(to: "backup: /b") == [node: .restart, "kvcontrollerd.service": .restart])
    }

    @Test(arguments: [
        ("controllers", "a:1,b:1", "b:1", ChangeEffect.nothing),
        ("controllers", "a:1", "a:1,b:1", .restart),
        ("peers", "a=a:1,b=b:1", "a=a:1,c=c:1", .nothing), ("peers", "a=a:1", "a=x:1", .restart),
    ])
    func membershipChanges(name: String, old: String, new: String, expected: ChangeEffect) {
        let before = DaemonSettings(.controller, values: [name: old])
        #expect(
            DaemonSettings(.controller, values: [name: new]).effect(replacing: before) == expected)
    }

    @Test func separateBackupSettingsSurviveAnUpgrade() throws {
        var topology = try TopologyFile.parse(
            topologyText(top: "backup: {to: 's3://b/p?region=r', key: {env: K}}"))
        let new = topology.desired(topology.hosts[0])
        topology.backup?.usesSeparateSettings = true
        let old = topology.desired(topology.hosts[0])
        func desired(after installed: [DesiredHost]) -> DesiredHost {
            topology.chooseBackupSettings(installed: installed.map { $0.files[0].content })
            return topology.desired(topology.hosts[0])
        }
        #expect(old.files[0].settings?["backup.to"] == "s3://b/p/metadata?region=r")
        #expect(old.secrets[0].path == "/etc/credstore/kvcontrollerd.data-backup.key")
        #expect(new.files[0].settings?["backup.destination"] == "s3://b/p?region=r")
        #expect(desired(after: [new]) == new)
        #expect(desired(after: [old]) == old)
        #expect(desired(after: []) == new)
    }
}
