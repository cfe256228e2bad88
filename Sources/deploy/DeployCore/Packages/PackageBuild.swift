// Identifies the packages that a host has or should have.

import KVBase

public struct PackageBuild: Hashable, Sendable, CustomStringConvertible {
    public static let packageNames = [
        "rangekeeper-common", "kvcontrollerd", "kvnode", "kvrouter", "kvctl",
    ]
    /// Under this key a host stores the `id` of the installed build, or `installing` while dpkg may be halfway.
    public static let stateKey = "packages"
    public static let installing = "installing"

    /// The version of the Debian packages.
    public let version: String
    /// A hash of the .deb files, to tell apart builds of one version. Nil for packages from apt or installed by hand.
    public let digest: String?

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

    /// The build installed on `host`. Fails if it has no packages, several versions or an unfinished installation.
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
        digest.map { "\(version) (build \($0.prefix(8)))" } ?? version
    }

    public func matches(_ other: PackageBuild) -> Bool {
        version == other.version && (digest == nil || other.digest == nil || digest == other.digest)
    }

    public func isInstalled(_ names: [String], on host: HostFacts) -> Bool {
        names.isEmpty
            || names.allSatisfy { host.packages[$0] != nil }
                && PackageBuild(installedOn: host).map(matches) == true
    }

    /// Major, minor and patch, without the epoch and any suffix.
    private var release: [Int] {
        (version.split(separator: ":").last ?? "").prefix { $0.isNumber || $0 == "." }
            .split(separator: ".").map { Int($0) ?? .max }
    }

    func isOlder(than other: PackageBuild) -> Bool {
        release.lexicographicallyPrecedes(other.release)
    }

    /// The highest format version that the build is known to read. It is nil before 0.3, whose packages restart daemons
    /// on installation.
    public var formatVersion: FormatVersion? {
        let releases: [([Int], FormatVersion)] = [
            ([0, 3], .fifth), ([0, 4], .sixth), ([0, 5], .seventh),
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
    /// Returns the Rangekeeper packages to install together on a host: those it has, and those that the topology
    /// requires of it, which an interrupted dpkg may have left unconfigured.
    public func packageNames(on facts: HostFacts?) -> [String] {
        guard let facts, let host = host(named: facts.name) else { return [] }
        let needed = desired(host).packages
        return PackageBuild.packageNames.filter { needed.contains($0) || facts.packages[$0] != nil }
    }
}
