// Clusters whose hosts have different distributions, and so different files of one version.

import Testing

@testable import DeployCore

struct PackageVariantTests {
    private let topology = ApplyModel.topology()
    private let old = build("0.5.0", "a12", "a13")
    private let new = build("0.6.0", "b12", "b13")
    private var hosts: [String: HostFacts]

    private static func build(_ version: String, _ twelve: String, _ thirteen: String)
        -> PackageBuild
    {
        var build = PackageBuild(version: version)!
        build.variants = [.platform("debian-12"): twelve, .platform("debian-13"): thirteen]
        return build
    }

    /// All hosts were installed from a flat directory, and db3 has since moved to Debian 13.
    init() {
        hosts = ApplyModel(topology).machines.mapValues(\.facts).filter { $1.hasPackages }
        for name in hosts.keys {
            hosts[name]?.system.distribution = "debian"
            hosts[name]?.system.release = name == "db3" ? "13" : "12"
            hosts[name]?.state[PackageBuild.stateKey] = "0.5.0_a12"
        }
    }

    private mutating func install(_ build: PackageBuild, on names: String...) {
        for name in names {
            var facts = hosts[name]!
            facts.packages = facts.packages.mapValues { _ in build.version }
            facts.state[PackageBuild.stateKey] = build.variant(for: facts).id
            facts.state[PackageBuild.relativesKey] = build.digests.joined(separator: " ")
            hosts[name] = facts
        }
    }

    /// Records the rollback point as an upgrade does, and returns what each host would roll back to.
    private mutating func beginUpgrade(to build: PackageBuild) throws -> [String] {
        let point = try #require(try VersionChange.checkUpgrade(to: build, hosts: hosts))
        for (name, facts) in hosts {
            hosts[name]?.state[RollbackPoint.stateKey] = point.variant(for: facts).stored
        }
        let latest = try #require(RollbackPoint.latest(on: hosts))
        return hosts.keys.sorted().map { latest.build.variant(for: hosts[$0]!).digest ?? "" }
    }

    private func actions(on name: String) -> [String] {
        var planner = HostPlanner(hosts[name]!)
        planner.install(
            topology.desired(topology.host(named: name)!),
            packages: topology.packageNames(on: hosts[name]), of: old)
        return planner.takeActions().compactMap {
            switch $0 {
            case .setState(let key, _): key
            case .install(let names, _): "install \(names.count)"
            default: nil
            }
        }
    }

    @Test mutating func applyReinstallsAndRestartsOnlyTheChangedHost() {
        #expect(old.matches(PackageBuild(installedOn: hosts["db3"]!)!))
        #expect(actions(on: "db1") == [])
        let markers = topology.host(named: "db3")!.daemons.map(\.restartMarker)
        #expect(actions(on: "db3") == markers + ["install 5"])
        install(old, on: "db3")
        #expect(actions(on: "db3") == [])
    }

    @Test func anotherBuildForTheSameDistributionIsAnUpgrade() {
        let installed = PackageBuild(id: "0.5.0_a13")!
        #expect(!Self.build("0.5.0", "a12", "c13").matches(installed))
    }

    @Test mutating func eachHostRollsBackToItsOwnFiles() throws {
        #expect(try VersionChange.checkUpgrade(to: old, hosts: hosts) == nil)
        install(old, on: "db3")
        #expect(try beginUpgrade(to: new) == ["a12", "a12", "a13"])
        install(new, on: "db1", "db2", "db3")
        #expect(try beginUpgrade(to: new) == ["a12", "a12", "a13"])
        #expect(try beginUpgrade(to: Self.build("0.6.1", "c12", "c13")) == ["b12", "b12", "b13"])
    }

    /// The hosts of each distribution agree among themselves at the interruption.
    @Test mutating func anInterruptedRebuildKeepsItsRollbackPoint() throws {
        install(old, on: "db3")
        let rebuilt = Self.build("0.5.0", "c12", "c13")
        #expect(try beginUpgrade(to: rebuilt) == ["a12", "a12", "a13"])
        install(rebuilt, on: "db3")
        #expect(try beginUpgrade(to: rebuilt) == ["a12", "a12", "a13"])
    }

    @Test func sharedFilesOnTwoDistributionsAreReported() {
        var site = CheckTests.Site()
        site.db2.system.release = "13"
        site.seen.commonPackageUsers = ["db1", "db3"]
        #expect(site.notes == [])
        site.seen.commonPackageUsers.append("db2")
        #expect(site.notes == ["packages -"])
        // Release 0.4 passes this site with `--strict`.
        #expect(site.findings == [])
    }
}
