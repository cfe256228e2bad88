// The probe of a backup directory, and the end of retry loops, on hosts that are local shells.

import DeployCore
import Foundation
import KVBase
import ObjectStore
import Testing

@testable import Deployment

/// Takes the name of each object in `metadata` for the ID of a cluster.
private struct NameReader: BackupReader {
    func contents(of location: BackupLocation, in stores: any BackupStores) throws(DatabaseError)
        -> BackupContents?
    {
        let names = try stores.open(location.appending("metadata")).list()
        return names.isEmpty ? nil : BackupContents(location, clusters: names, lastWrite: "")
    }

    func lostCluster(
        _ cluster: String, at location: BackupLocation, in stores: any BackupStores,
        _ inputs: RestoreInputs
    ) -> LostCluster {
        LostCluster(id: cluster, location: location, sample: "")
    }
}

struct BackupProbeTests {
    private let hosts: LocalHosts
    private let names = ["a", "b", "c"]
    private var directory: String { hosts.root + "/backup" }

    /// The service user of a host with `MOUNT` finds that directory in place of the shared one.
    init() throws {
        hosts = try LocalHosts()
        try hosts.install(
            "getent", #"[ -z "${FRESH-}" ] && echo "rangekeeper:x:${SERVICE_UID-900}""#)
        try hosts.install(
            "setpriv",
            """
            while [ "$1" != env ]; do shift; done
            shared=\(directory)
            exec "${@/#"$shared"/${MOUNT-$shared}}"
            """)
        try add("backup/notes")
    }

    private func add(_ path: String) throws {
        try FileManager.default.createDirectory(
            at: URL(fileURLWithPath: "\(hosts.root)/\(path)").deletingLastPathComponent(),
            withIntermediateDirectories: true)
        try hosts.write(path, "")
    }

    private var topology: Topology {
        var topology = Topology(
            name: "shop", packages: .version("0.4.0"),
            hosts: names.map {
                .init(name: $0, address: "127.0.0.1", daemons: [.init(role: .controller, name: $0)])
            })
        topology.backup = .init(destination: directory)
        return topology
    }

    /// Runs the probe, and checks that it leaves nothing behind.
    private func probe(_ owner: BackupObservations.Owner = .newCluster) throws -> BackupObservations
    {
        let fleet = hosts.fleet(names)
        defer { fleet.close() }
        let seen = BackupProbe(
            topology: topology, fleet: fleet, reader: NameReader(), credentials: nil
        )
        .run(owner: owner)
        let files = try FileManager.default.subpathsOfDirectory(atPath: hosts.root)
        #expect(files.filter { $0.contains(HostStores.probePrefix) } == [])
        return try #require(seen)
    }

    @Test func aSharedDirectoryPasses() throws {
        try add("backup/\(HostStores.probePrefix)interrupted.partial")
        let seen = try probe()
        #expect(seen.attempts.keys.sorted() == names && seen.findings == [])
    }

    @Test func anUnsharedMountIsFoundFromBothSides() throws {
        try add("local/notes")
        try hosts.write("c.rc", "export MOUNT=\(hosts.root)/local")
        let seen = try probe()
        #expect(
            seen.attempts.mapValues { $0.readFailures.keys.sorted() } == [
                "a": ["c"], "b": ["c"], "c": ["a", "b"],
            ])
        #expect(seen.findings.map(\.code) == [.backupAccess, .backupAccess, .backupAccess])
    }

    @Test func aHostThatCannotWriteIsNamedWithItsUID() throws {
        try hosts.write("c.rc", "export MOUNT=\(directory)/notes SERVICE_UID=4711")
        let findings = try probe().findings
        #expect(findings.map(\.host) == ["c"] && findings.first?.severity == .failure)
        #expect(findings.first?.remedy.contains("4711") == true)
    }

    @Test func aForeignBackupIsFoundBeforeTheInstallationAndNotWrittenTo() throws {
        try add("backup/metadata/old")
        #expect(try probe(.cluster("old")).findings == [])
        let seen = try probe(.cluster("new"))
        #expect(seen.findings.map(\.code) == [.foreignBackup] && seen.attempts.isEmpty)
        for name in names { try hosts.write("\(name).rc", "export FRESH=1") }
        #expect(try probe().findings.map(\.code) == [.foreignBackup])
    }

    @Test func theBackupOfARestoredClusterConcernsOnlyNewClusters() throws {
        try add("backup/restored-1/metadata/rehearsal")
        #expect(try probe(.cluster("old")).findings == [])
        #expect(try probe().findings.map(\.code) == [.foreignBackup])
    }

    @Test(arguments: [
        (2, false, 1), (4, false, 1), (7, false, 1), (78, true, 1), (127, true, 1),
        (7, true, 2), (1, false, 2), (5, false, 2),
    ])
    func aPermanentErrorEndsTheRetries(status: Int, awaitsMembers: Bool, calls: Int) throws {
        try hosts.install(
            "kvctl",
            """
            echo >>\(hosts.root)/calls
            [ "$(wc -l <\(hosts.root)/calls)" = 2 ] || { echo the cause >&2; exit \(status); }
            """)
        var topology = topology
        topology.hosts.removeLast(2)
        let fleet = hosts.fleet()
        defer { fleet.close() }
        let membership = Membership(ClusterCalls(topology, fleet), fleet.progress)
        let result = Result { () throws(DeployError) in
            try membership.call("user list", awaitsMembers: awaitsMembers)
        }
        #expect(hosts.read("calls")?.count == calls)
        if calls == 1 {
            #expect(throws: DeployError(.init(kvctlStatus: status), "the cause")) {
                try result.get()
            }
        }
    }
}
