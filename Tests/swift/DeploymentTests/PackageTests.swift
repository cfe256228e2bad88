import DeployCore
import Foundation
import KVBase
import Testing

@testable import Deployment

@Suite struct AptTests {
    let hosts: LocalHosts

    init() throws {
        hosts = try LocalHosts()
        try hosts.install("dpkg", ":")
        try hosts.install("lslocks", ":")
    }

    private func install(waiting time: Nanoseconds = .seconds(120)) throws {
        try hosts.withSession {
            try Apt(session: $0, lockWaitMax: time).run("test", "apt_install x")
        }
    }

    /// The lock is taken after the script's own test, and is gone after three more tests.
    @Test(arguments: [
        "lib/dpkg/lock-frontend", "lib/dpkg/lock", "lib/apt/lists/lock", "cache/apt/archives/lock",
    ])
    func aLockThatMakesAptFailIsAwaited(path: String) throws {
        try hosts.install(
            "lslocks",
            "cd \(hosts.root); [ -e seen ] && echo >>seen && (($(wc -l <seen) <= 3)) && echo 7 apt-get /var/\(path)"
        )
        try hosts.install(
            "apt-get", "cd \(hosts.root); touch seen; (($(wc -l <seen) > 3)) && : >installed")
        try install()
        #expect(hosts.read("installed") != nil)
    }

    @Test func theWaitEndsAndNamesTheHolder() throws {
        try hosts.install("lslocks", "echo 4711 unattended-upgr /var/lib/apt/lists/lock")
        try hosts.install("apt-get", ":")
        let error = #expect(throws: DeployError.self) { try install(waiting: .seconds(1)) }
        #expect(error?.kind == .timeout)
        #expect(error?.message.contains("4711") == true)
    }

    @Test(arguments: [true, false]) func aFailedUpdateMattersOnlyIfTheInstallationFails(works: Bool)
        throws
    {
        try hosts.install(
            "apt-get",
            """
            cd \(hosts.root)
            [[ $* != *update* ]] || { : >updated; echo 'E: mirror.example' >&2; exit 100; }
            [ -e updated ] && \(works) || { seq 50 >&2; exit 100; }
            """)
        guard !works else { return try install() }
        let error = #expect(throws: DeployError.self) { try install() }
        #expect(error?.message.contains("mirror.example") == true)
    }
}

@Suite struct PackageDirectoryTests {
    let hosts: LocalHosts

    init() throws { hosts = try LocalHosts() }

    private func add(_ directory: String, _ content: String, version: String = "0.5.0") throws {
        try FileManager.default.createDirectory(
            atPath: "\(hosts.root)/\(directory)", withIntermediateDirectories: true)
        try hosts.write(
            "\(directory)/kvnode_\(version)_amd64.deb", "!<arch>\ndebian-binary" + content)
    }

    private func host(_ release: String) -> HostFacts {
        var facts = HostFacts(name: "db1")
        (facts.system.distribution, facts.system.release) = ("debian", release)
        facts.system.architecture = "amd64"
        return facts
    }

    private func directory(_ name: String) throws -> PackageDirectory {
        try PackageDirectory("\(hosts.root)/\(name)")
    }

    @Test func aSubdirectoryReplacesTheTopLevelForItsDistribution() throws {
        try add("debs", "twelve")
        try add("debs/old-0.4", "ignored", version: "0.4.0")
        let flat = try directory("debs").build
        try add("debs/debian-13", "thirteen")
        let both = try directory("debs")
        #expect(both.build.variant(for: host("12")) == flat)
        #expect(both.build.variant(for: host("13")) != flat)
        #expect(try both.file("kvnode", for: host("13").system).contains("/debian-13/"))
        #expect(try !both.file("kvnode", for: host("12").system).contains("/debian-13/"))

        try add("moved/debian-12", "twelve")
        #expect(try directory("moved").build.variant(for: host("12")) == flat)
        #expect(throws: DeployError.self) {
            try directory("moved").file("kvnode", for: host("13").system)
        }
    }

    @Test func allDistributionsNeedTheSameVersion() throws {
        try add("debs/debian-12", "twelve", version: "0.4.0")
        try add("debs/debian-13", "thirteen")
        #expect(throws: DeployError.self) { try directory("debs") }
    }
}
