import DeployCore
import KVBase
import Testing

@Suite struct CheckTests {
    /// Three hosts on which every check passes.
    struct Site {
        var topology: Topology
        var seen = CheckObservations()

        init(zones: [String?] = ["a", "b", "c"]) {
            let hosts = zip(1..., zones).map { number, zone in
                let roles = DaemonRole.allCases.filter { $0 != .controller || number <= 3 }
                return Topology.Host(
                    name: "db\(number)", address: "10.0.0.\(number)", zone: zone,
                    daemons: roles.map {
                        .init(
                            role: $0, name: "\($0)-\(number)",
                            disks: $0 == .node ? ["/srv/d1/rk"] : nil)
                    })
            }
            topology = Topology(name: "shop", packages: .version("0.4.0"), hosts: hosts)
            for host in hosts {
                var facts = HostFacts(name: host.name)
                (facts.system.distribution, facts.system.release) = ("debian", "12")
                (facts.system.architecture, facts.system.systemdVersion) = ("amd64", 252)
                facts.system.instance = host.name
                var disk = DirectoryFacts()
                (disk.mountPoint, disk.freeBytes, disk.totalBytes) = (
                    "/srv/d1", 90 << 30, 100 << 30
                )
                facts.directories["/srv/d1/rk"] = disk
                seen.facts[host.name] = facts
            }
        }

        var db2: HostFacts {
            get { seen.facts["db2"]! }
            set { seen.facts["db2"] = newValue }
        }

        var disk: DirectoryFacts {
            get { db2.directories["/srv/d1/rk"]! }
            set { db2.directories["/srv/d1/rk"] = newValue }
        }

        var endpoints: [Endpoint] {
            NetworkChecks.endpoints(topology, facts: seen.facts).filter { $0.host == "db2" }
        }

        var findings: [String] {
            CheckReport(topology, seen).findings.map {
                "\($0.severity) \($0.code) \($0.host ?? "-")"
            }
        }

        var notes: [String] {
            CheckReport(topology, seen).notes.map { "\($0.code) \($0.host ?? "-")" }
        }

        mutating func listen(_ host: String, _ port: UInt16, _ unit: String) {
            db2.listeners.append(
                .init(address: .init(host: host, port: port), process: "", unit: unit))
        }

        mutating func setClocks(_ milliseconds: [Int64], roundTrip: UInt64 = 10) {
            for (host, offset) in zip(topology.hosts, milliseconds) {
                seen.clocks[host.name] = ClockReading(
                    microseconds: offset * 1_000, sent: .origin,
                    received: .origin + .milliseconds(roundTrip))
            }
        }
    }

    private func expect(
        _ findings: String..., at location: SourceLocation = #_sourceLocation,
        after change: (inout Site) -> Void
    ) {
        var site = Site()
        change(&site)
        #expect(site.findings == findings, sourceLocation: location)
    }

    @Test func systems() {
        expect { _ in }
        expect("failure sameMachine db2") { $0.db2.system.instance = "db1" }
        expect("warning distribution db2") { $0.db2.system.release = "14" }
        expect("failure distribution db2") { $0.db2.system.architecture = "" }
        expect("failure systemd db2") { $0.db2.system.systemdVersion = 249 }
        expect("failure packages db2") { $0.seen.packageProblems["db2"] = "no arm64" }
    }

    @Test func anUnreachableHostFailsTheCheckButLeavesTheDecisionToApply() {
        var site = Site()
        site.seen.errors = [
            "db1": DeployError(.unreachable, ""), "db2": DeployError(.unprivileged, ""),
        ]
        #expect(site.findings == ["failure ssh db1", "failure sudo db2"])
        #expect(CheckReport(site.topology, site.seen).blockers == [])
    }

    @Test func portsAreFreeOrOurs() {
        expect("failure portInUse db2") { $0.listen("0.0.0.0", 6379, "redis-server.service") }
        expect("failure portInUse db2") { $0.listen("10.0.0.2", 7400, "kvnode@other.service") }
        expect("failure portInUse db2") { $0.listen("::", 7300, "") }
        expect("warning incomplete db1") {
            $0.listen("::", 7300, "ssh.service")
            $0.seen.lockError = DeployError(.locked, host: "db1", "")
        }
        expect { $0.listen("127.0.0.1", 6379, "redis-server.service") }
        expect { $0.listen("10.0.0.2", 6379, "kvrouter.socket") }
    }

    @Test func thePortTestNeverCompetesWithADaemon() {
        var site = Site()
        site.listen("10.0.0.2", 7300, "kvcontrollerd.service")
        site.db2.units["kvcontrollerd.service"] = UnitFacts()
        site.db2.units["kvnode@node-2.service"] = UnitFacts(activeState: "activating")
        #expect(site.endpoints.map(\.address.port) == [7300, 6379, 7501])
        #expect(site.endpoints.map { $0.temporaryListener?.port } == [nil, 6379, 7501])
        #expect(site.endpoints[0].clients == ["db1", "db3"])
        site.listen("10.0.0.2", 6379, "kvrouter.socket")
        #expect(site.endpoints.map(\.address.port) == [7300, 7501])
    }

    @Test func onlyBlockedRPCPortsFail() {
        expect("failure portBlocked db2") {
            $0.seen.blocked = ["db1": $0.endpoints, "db3": $0.endpoints]
        }
        expect("warning portBlocked db2") { site in
            site.seen.blocked = ["db1": site.endpoints.filter { $0.address.port == 7401 }]
        }
    }

    @Test func clockSkewMustBeProven() {
        expect("failure clockSkew db2") { $0.setClocks([0, -400, 0]) }
        expect("failure clockSkew db3") { $0.setClocks([-200, 0, 200]) }
        expect { $0.setClocks([0, 310, 0]) }
        expect { $0.setClocks([0, 900, 0], roundTrip: 1_000) }
    }

    @Test func disks() {
        expect("failure notMounted db2") {
            ($0.db2.missingMounts, $0.disk.mountPoint) = (["/srv/d1"], "/")
        }
        expect("warning rootDisk db2") {
            ($0.db2.missingMounts, $0.disk.mountPoint) = (["/srv/d"], "/")
        }
        expect("failure notWritable db2") { $0.disk.isReadOnly = true }
        expect("warning fileSystem db2") { $0.disk.fileSystem = "nfs4" }
        expect("failure freeSpace db2") { $0.disk.freeBytes = 1 << 20 }
        expect("warning freeSpace db2") { ($0.disk.freeBytes, $0.disk.isEmpty) = (1 << 20, false) }
        expect("warning slowSync db2") {
            $0.seen.syncs["db2"] = ["/srv/d1/rk": .latency(.milliseconds(11))]
        }
        expect("warning sharedDisk db2") {
            $0.topology.hosts[1].daemons[1].disks.append("/srv/d1/more")
            $0.db2.directories["/srv/d1/more"] = $0.disk
        }
    }

    @Test func layouts() {
        let (host, zone) = ("warning hostLoss -", "warning zoneLoss -")
        #expect(Site(zones: [nil, nil, nil]).findings == [])
        #expect(Site(zones: ["a"]).findings == [host, host, host])
        #expect(Site(zones: ["a", "a", "b"]).findings == [zone, zone])
        #expect(Site(zones: ["a", "a", "b", "c"]).findings == [zone])
        expect(host) { $0.topology.hosts[2].daemons[1].isSpare = true }
    }

    /// Release 0.4 passes these sites with `--strict`, which any finding fails.
    @Test func doubtfulZoneNamesAreOnlyNotes() {
        let unexpanded = Site(zones: ["a", "b", "$ZONE"])
        #expect(unexpanded.findings == [])
        #expect(unexpanded.notes == ["zoneName db3"])
        // One note is about the names, and one each about the controllers and the nodes.
        let misspelled = Site(zones: ["a", "b", "A"])
        #expect(misspelled.findings == [])
        #expect(misspelled.notes == ["zoneName -", "zoneName -", "zoneName -"])
        #expect(Site(zones: ["a", "a", "b"]).notes == [])
    }

    /// Release 0.4 does not test the destination, so only proof that the backup cannot work may fail `--strict`.
    @Test func onlyAnUnusableBackupDestinationIsAFinding() {
        func site(_ change: (inout BackupObservations) -> Void) -> Site {
            var backup = BackupObservations(BackupLocation("/mnt/backup"), owner: .cluster("a"))
            backup.attempts["db2"] = BackupAttempt(userID: "100")
            change(&backup)
            var result = Site()
            result.seen.backup = backup
            return result
        }
        let unreadableByOperator = site { $0.readFailure = "no credentials" }
        #expect(unreadableByOperator.findings == [])
        #expect(unreadableByOperator.notes == ["backupAccess -"])
        let undeletable = site { $0.attempts["db2"]?.deleteFailure = "denied" }
        #expect(undeletable.findings == [])
        #expect(undeletable.notes == ["backupAccess db2"])
        let unwritable = site { $0.attempts["db2"]?.writeFailure = "denied" }
        #expect(unwritable.findings == ["failure backupAccess db2"])
        #expect(unwritable.notes == [])
    }

    @Test func theLockNeedsAMajorityOfControllerHosts() throws {
        try LockQuorum.require(controllers: ["a", "b", "c"], locked: ["a", "c"], failures: [:])
        #expect(throws: DeployError.self) {
            try LockQuorum.require(
                controllers: ["a", "b", "c", "d"], locked: ["a", "b", "e"], failures: [:])
        }
    }
}
