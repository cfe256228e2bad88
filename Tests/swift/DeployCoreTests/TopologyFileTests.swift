import DeployCore
import KVBase
import TestKit
import Testing
import TopologyFile

/// A valid file whose third host is in line 7. `top` starts in line 8.
func topologyText(db3: String = "", address: String = "10.0.1.3", top: String = "") -> String {
    """
    name: shop
    packages: debs
    controllers: [db1, db2, db3]
    hosts:
      - {name: db1, address: 10.0.1.1, zone: a}
      - {name: db2, address: 10.0.1.2, zone: b}
      - {name: db3, address: \(address), \(db3)}
    \(top)
    """
}

@Suite struct TopologyFileTests {
    private func error(_ text: String) -> TopologyError? {
        #expect(throws: TopologyError.self) { try TopologyFile.parse(text) }
    }

    private func problems(_ text: String) -> [String] {
        error(text)?.problems.map { "\($0.line ?? 0) \($0.kind)" } ?? []
    }

    @Test func aFileCanDeclineTheBackup() throws {
        let declined = try TopologyFile.parse(topologyText(top: "backup: none"))
        #expect(declined.declinesBackup && declined.backup == nil)
        #expect(try !TopologyFile.parse(topologyText()).declinesBackup)
    }

    @Test(arguments: ["None", "false", "", "''", "null"])
    func otherWaysToDeclineTheBackupGetAdvice(value: String) {
        let error = #expect(throws: TopologyError.self) {
            try TopologyFile.parse(topologyText(top: "backup: \(value)"))
        }
        #expect(error?.description.contains("`backup: none`") == true)
    }

    @Test func defaultsAndPaths() throws {
        let top = "backup: {to: 's3://b/p', key: {file: k}, credentials: {env: S3}}\nhaproxy: db2"
        let text = topologyText(db3: "zone: no, spare: yes", address: "'[FD00:0::3]'", top: top)
        let topology = try TopologyFile.parse(text, path: "/ops/cluster.yaml")
        let host = topology.hosts[2]
        #expect(topology.packages == .directory("/ops/debs"))
        #expect(
            topology.backup
                == .init(
                    destination: "s3://b/p", credentials: .environment("S3"), key: .file("/ops/k")))
        #expect(topology.haproxy == .init(host: "db2", port: 6380))
        #expect([host.address, host.ssh, host.zone] == ["fd00::3", "fd00::3", "no"])
        #expect(host.daemons.map(\.name) == ["controller-db3", "node-db3", "router-db3"])
        #expect(host.nodes[0].isSpare && host.nodes[0].disks == ["/var/lib/rangekeeper/node-db3"])
    }

    @Test func aSizeWithoutAUnitIsAcceptedWithAWarning() throws {
        let top = """
            settings:
              node: {cache: 2097152, log.spill: 0, log.retain: 1MiB, read.threads: 4}
              cluster: {split.bytes: 4194304}
            """
        var warnings: [String] = []
        _ = try TopologyFile.parse(Bytes(topologyText(top: top).utf8), path: "f") {
            warnings.append($0)
        }
        let subjects = warnings.map { $0.split(separator: " ").prefix(2).joined(separator: " ") }
        #expect(subjects == ["f:9: cache:", "f:10: split.bytes:"])
    }

    @Test(arguments: [
        ("backup: {to: 's3://b/${ENV}?region=eu-west-1'}", 1),
        ("backup: {to: 's3://b/shop?region=eu-west-1'}", 0),
        ("prometheus: db1\nalertmanager: {receiver: {webhook: 'http://db1/$TOKEN'}}", 1),
        ("prometheus: db1\nalertmanager: {receiver: {webhook: 'http://db1/page'}}", 0),
        ("settings: {router: {security.hosts: ['${H}', 'https://kv.example.com:6379']}}", 2),
        ("settings: {router: {security.hosts: ['*.example.com', kv_1, 'fd00::3']}}", 0),
        ("settings: {router: {security.hosts: []}}", 0),
    ])
    func doubtfulURLsAndHostsAreAcceptedWithAWarning(top: String, count: Int) throws {
        var warnings: [String] = []
        _ = try TopologyFile.parse(Bytes(topologyText(top: top).utf8), path: "f") {
            warnings.append($0)
        }
        #expect(warnings.count == count, "\(warnings)")
    }

    @Test func settingsAreLayeredAndCanonical() throws {
        let top = """
            x-log: &log {log: {level: DEBUG}, cache: 2GiB}
            settings:
              node: {<<: *log, cache: 1024 mib, read.threads: 4}
              router: {request.timeout: 60s}
              cluster: {split.keys: true, split.cooldown: 120s, repair: off}
            """
        let topology = try TopologyFile.parse(
            topologyText(db3: "settings: {node: {read.threads: ~}}", top: top))
        #expect(
            topology.hosts[0].nodes[0].settings == [
                "log.level": "debug", "cache": "1GiB", "read.threads": "4",
            ])
        #expect(topology.hosts[2].nodes[0].settings["read.threads"] == "")
        #expect(topology.hosts[0].router?.settings == ["request.deadline": "1m"])
        #expect(
            topology.clusterSettings == ["split.keys": "on", "split.quiet": "2m", "repair": "off"])
    }

    @Test func encodingsAndOrderDoNotMatter() throws {
        let text = topologyText(db3: "zone: Zürich")
        var lines = text.split(separator: "\n")
        lines.swapAt(4, 6)
        let texts = [
            "\u{FEFF}" + text.replacing("\n", with: "\r\n"), text.replacing("\n", with: "\r"),
            text.replacing(" ", with: "\u{A0}"), "---\n\(text)\n---\n",
            lines.joined(separator: "\n"),
        ]
        let wide: Bytes = [0xFF, 0xFE] + text.utf16.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }
        for content in texts.map({ Bytes($0.utf8) }) + [wide] {
            #expect(try TopologyFile.parse(content, path: "f") == TopologyFile.parse(text))
        }
    }

    @Test func templateIsValidWithAllItsExamples() throws {
        #expect(try TopologyFile.parse(TopologyText.template).hosts.count == 3)
        let full = try TopologyFile.parse(
            TopologyText.template.replacing(/\n# (?=[a-z ])/, with: "\n"))
        #expect(full.backup?.key != nil && full.clusterSettings.count == 1)
    }

    @Test func allMistakesAreReportedTogether() {
        let top = """
            prometheus: bd1
            name: again
            settings:
              node: {cahce: 1GiB, clients.max: 5, data: /d}
              cluster: {repair.after: 5}
            """
        let text = topologyText(db3: "zome: c", address: "10.0.1.2", top: top).replacing(
            "\n", with: "\r\n")
        #expect(
            problems(text) == [
                "7 unknown", "7 duplicate", "8 unknown", "9 duplicate", "11 unknown", "11 unknown",
                "11 conflict", "12 invalid",
            ])
        #expect(Golden.mismatch(error(text)?.description, "several mistakes") == nil)
    }

    @Test(arguments: [
        "-oX", "a b", "a\\nb", "a%h", "10.0.1", "010.0.1.3", "10.0.1.256", "db:22", "me@db", "::",
        "0.0.0.0",
        "fe80::1%eth0", "a..b", "$(id)", "10.0.1.3\\0",
    ])
    func invalidAddresses(address: String) {
        #expect(problems(topologyText(address: "\"\(address)\"")) == ["7 invalid"])
    }

    @Test(arguments: [
        "ssh: -oX", "ssh: me@-x", "ssh: db -p 22", "ssh: 'db:22'", "zone: \"a\\nspare = true\"",
        "zone: ' a'",
        "zone: [a]", "disks: d", "disks: /", "disks: /var//lib/", "disks: /srv/../etc",
        "disks: /etc/d",
        "disks: /dev/sdb", "disks: /srv/a b", "disks: /srv/%i", "disks: '/a,/b'",
        "names: {node: ../x}",
        "names: {node: -x}", "spare: maybe", "settings: {node: {listen.rpc: ~}}",
        "settings: {node: {listen.rpc: ':0'}}", "settings: {router: {listen.resp: 'db3:1'}}",
        "settings: {router: {announce.resp: 'a#b:1'}}",
    ])
    func invalidHostValues(field: String) {
        #expect(problems(topologyText(db3: field)) == ["7 invalid"])
    }

    @Test(arguments: [
        "disks: [/a, /a-b, /a/b]", "names: {node: router}", "roles: [router], spare: true",
        "settings: {node: {listen.admin: ':7301'}}", "settings: {node: {join.token: /t}}",
        "nodes: [{name: n}], disks: /d",
    ])
    func conflictsOnAHost(field: String) {
        #expect(problems(topologyText(db3: field)) == ["7 conflict"])
    }

    @Test(arguments: [
        ("backup:\n  to: /b\n  key:", "10 missing"),
        ("version: 0.4.0", "8 conflict"), ("haproxy: {host: db1, port: 6379}", "5 conflict"),
        ("haproxy: {port: 1}", "8 missing"), ("backup: gs://b", "8 invalid"),
        ("backup: s3://", "8 invalid"),
        ("backup: /b\nsettings: {node: {data-backup.to: /c}}", "9 conflict"),
        ("settings: {router: {request.timeout: 1s, request: {deadline: 2s}}}", "8 duplicate"),
        ("prometheus: db1\nsettings: {node: {admin.open: []}}", "8 missing"),
        ("  - {name: DB1, address: db4}", "8 duplicate"),
        ("  - {name: db4, address: localhost}", "8 conflict"),
        ("  - {name: db4, address: db4, roles: []}", "8 missing"),
        ("  - {name: db4, address: db4, roles: controller}", "8 conflict"),
        ("settings:\n\tnode: {}", "9 syntax"), ("---\nname: b", "8 syntax"),
        ("admin: !vault x", "8 syntax"),
        ("x-a: &a [*a]", "8 syntax"), ("admin: \u{1}", "8 syntax"), ("admin: 'anna", "8 syntax"),
    ])
    func otherMistakes(top: String, expected: String) {
        #expect(problems(topologyText(top: top)) == [expected])
    }

    @Test func incompleteFiles() {
        #expect(problems("# nothing") == ["0 missing"])
        #expect(problems("- a") == ["1 invalid"])
        #expect(problems(topologyText().replacing(", db3]", with: "]")) == ["3 invalid"])
    }

    @Test(arguments: [
        "password: hunter2", "settings: {router: {auth.password: hunter2}}",
        "backup: s3://id:hunter2/x@b/p",
        "backup: s3://b/p?secret=hunter2", "backup: {to: /b, key: hunter2}",
        "backup: {to: /b, key: {env: hunter2+}}",
        "settings: {controller: {security.seal: hunter2}}",
    ])
    func secretsAreRefusedAndNotRepeated(top: String) {
        #expect(error(topologyText(top: top))?.description.contains("hunter2") == false)
    }

    @Test func inputIsBounded() {
        func chain(_ count: Int, width: Int) -> String {
            let lines = (1...count).map {
                "x-\($0): &a\($0) [\(String(repeating: "*a\($0 - 1) ,", count: width))]"
            }
            return "x-0: &a0 x\n" + lines.joined(separator: "\n")
        }
        for text in [
            chain(10, width: 10), chain(100, width: 1), String(repeating: "[", count: 100_000),
            String(repeating: "#", count: 2 << 20), "name: " + String(repeating: "a", count: 5_000),
        ] {
            #expect(error(text)?.problems.map(\.kind) == [.limit])
        }
        #expect(problems((1...500).map { "k\($0): 1\n" }.joined()).count == 51)
    }
}
