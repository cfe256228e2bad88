// Identifies the packages that a host has or should have.

import KVBase

public struct PackageBuild: Hashable, Sendable, CustomStringConvertible {
    public static let packageNames = [
        "rangekeeper-common", "kvcontrollerd", "kvnode", "kvrouter", "kvctl",
    ]
    /// Under this key a host stores the `id` of the installed build, or `installing` while dpkg may be halfway.
    public static let stateKey = "packages"
    public static let installing = "installing"

    /// The key under which a host stores the `digests` of its last installed build, for all distributions and separated
    /// by spaces. They identify the same build on hosts with other distributions.
    public static let relativesKey = "packages.relatives"

    /// The set of hosts to which one of the `variants` of the package files applies.
    public enum Scope: Hashable, Sendable {
        /// All hosts with this `SystemFacts.platform`.
        case platform(String)
        case host(String)
    }

    /// The version of the Debian packages.
    public let version: String
    /// A hash of the .deb files, to tell apart builds of one version. Nil for packages from apt or installed by hand.
    public private(set) var digest: String?
    /// The digests that replace `digest` on some hosts, because each distribution needs its own files.
    public var variants: [Scope: String] = [:]

    /// Returns nil unless the version and the digest are safe as part of a file name.
    public init?(version: String, digest: String? = nil) {
        guard version.first?.isNumber == true, version.utf8.count <= 100,
            (version + (digest ?? "")).allSatisfy({
                $0.isASCII && ($0.isLetter || $0.isNumber || ".+-~:".contains($0))
            })
        else { return nil }
        self.version = version
        self.digest = digest
    }

    public init?(id: some StringProtocol) {
        let parts = id.split(separator: "_", maxSplits: 1).map { String($0) }
        self.init(version: parts.first ?? "", digest: parts.dropFirst().first)
    }

    /// Identifies the build installed on `host`. Returns nil if the host has no packages, several versions or an
    /// unfinished installation.
    public init?(installedOn host: HostFacts) {
        let versions = Set(Self.packageNames.compactMap { host.packages[$0] })
        let state = host.state[Self.stateKey] ?? ""
        guard versions.count == 1, let version = versions.first, state != Self.installing else {
            return nil
        }
        let recorded = PackageBuild(id: state)
        self.init(version: version, digest: recorded?.version == version ? recorded?.digest : nil)
    }

    public var id: String { digest.map { "\(version)_\($0)" } ?? version }
    public var description: String {
        digest.flatMap { variants.isEmpty ? "\(version) (build \($0.prefix(8)))" : nil } ?? version
    }

    /// The digests of the files for all distributions.
    public var digests: Set<String> { Set(variants.values).union(digest.map { [$0] } ?? []) }

    /// Returns the build, without variants, that `host` should have.
    public func variant(for host: HostFacts) -> PackageBuild {
        var own = self
        own.digest =
            variants[.host(host.name)] ?? variants[.platform(host.system.platform)] ?? digest
        own.variants = [:]
        return own
    }

    /// Returns whether the builds are the same, or differ only in the distribution that they were made for.
    public func matches(_ other: PackageBuild) -> Bool {
        version == other.version
            && (digests.isEmpty || other.digests.isEmpty
                || !digests.isDisjoint(with: other.digests))
    }

    public func isInstalled(_ names: [String], on host: HostFacts) -> Bool {
        names.isEmpty
            || names.allSatisfy { host.packages[$0] != nil }
                && PackageBuild(installedOn: host).map(variant(for: host).matches) == true
    }

    /// Returns whether `host` has this build's files for another distribution, as after an upgrade of its system.
    public func isInstalledForAnotherPlatform(on host: HostFacts) -> Bool {
        guard let installed = PackageBuild(installedOn: host) else { return false }
        return matches(installed) && !variant(for: host).matches(installed)
    }

    /// Returns this build with a per-host variant for each entry of `builds` (by host name) that has the same version
    /// and a digest. Returns the build unchanged if those digests are all equal.
    func withVariants(_ builds: [String: PackageBuild]) -> PackageBuild {
        let digests = builds.filter { $1.version == version }.compactMapValues(\.digest)
        guard Set(digests.values).count > 1 else { return self }
        var combined = self
        for (host, digest) in digests { combined.variants[.host(host)] = digest }
        return combined
    }

    /// Major, minor and patch, without the epoch and any suffix.
    private var release: [Int] {
        (version.split(separator: ":").last ?? "").prefix { $0.isNumber || $0 == "." }
            .split(separator: ".").map { Int($0) ?? .max }
    }

    func isOlder(than other: PackageBuild) -> Bool {
        release.lexicographicallyPrecedes(other.release)
    }

    /// The highest format version that the build is known to read. It is nil for a release that cannot
    /// run at `FormatVersion.lowest`.
    public var formatVersion: FormatVersion? {
        let releases: [([Int], FormatVersion)] = [
            ([0, 5], .seventh), ([0, 6], .eighth),
        ]
        return releases.last { !release.lexicographicallyPrecedes($0.0) }?.1
    }
}

extension HostFacts {
    /// Whether any Rangekeeper package is installed or being installed. False for a host that `apply` has not set up.
    public var hasPackages: Bool {
        state[PackageBuild.stateKey] != nil
            || PackageBuild.packageNames.contains { packages[$0] != nil }
    }
}

extension Topology {
    /// Returns the names of the hosts that have been set up, but do not have `build` installed.
    public func hosts(lacking build: PackageBuild, among observed: [String: HostFacts]) -> [String]
    {
        hosts.filter { host in
            guard let facts = observed[host.name], facts.hasPackages else { return false }
            return !build.isInstalled(packageNames(on: facts), on: facts)
        }.map(\.name)
    }

    /// Returns the Rangekeeper packages to install together on a host: all that are installed there, and all that the
    /// topology requires there, which an interrupted dpkg may have left unconfigured.
    public func packageNames(on facts: HostFacts?) -> [String] {
        guard let facts, let host = host(named: facts.name) else { return [] }
        let needed = desired(host).packages
        return PackageBuild.packageNames.filter { needed.contains($0) || facts.packages[$0] != nil }
    }
}
