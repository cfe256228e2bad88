// Which upgrades and rollbacks are allowed, and what a rollback returns to.

import KVBase

/// The build that was installed before the latest upgrade, to which a rollback returns. Every host stores its own
/// variant of the build before the upgrade installs anything.
public struct RollbackPoint: Equatable, Sendable {
    public static let stateKey = "rollback"

    public let build: PackageBuild
    /// The number of the upgrade, which increases with each one. If the hosts store different rollback points, the
    /// highest wins.
    let sequence: Int

    public var stored: String { "\(sequence) \(build.id)" }

    public func variant(for host: HostFacts) -> RollbackPoint {
        RollbackPoint(build: build.variant(for: host), sequence: sequence)
    }

    public static func latest(on hosts: [String: HostFacts]) -> RollbackPoint? {
        let points = hosts.compactMapValues { host -> RollbackPoint? in
            let words = (host.state[stateKey] ?? "").split(separator: " ")
            guard words.count == 2, let sequence = UInt32(words[0]),
                let build = PackageBuild(id: words[1])
            else { return nil }
            return RollbackPoint(build: build, sequence: Int(sequence))
        }
        guard
            let latest = points.values.max(by: {
                ($0.sequence, $0.build.id) < ($1.sequence, $1.build.id)
            })
        else { return nil }
        let builds = points.filter { $1.sequence == latest.sequence }.mapValues(\.build)
        return RollbackPoint(build: latest.build.withVariants(builds), sequence: latest.sequence)
    }
}

/// The state of the cluster's format version, as `kvctl upgrade status` reports it.
public struct FormatFacts: Equatable, Sendable {
    public var finalized: UInt8
    /// Whether the cluster will finalize a later format version automatically once all running daemons support it.
    public var mayAdvance: Bool

    public init(finalized: UInt8, mayAdvance: Bool = false) {
        self.finalized = finalized
        self.mayAdvance = mayAdvance
    }

    /// Whether the daemons of this release can join the cluster.
    var isSupported: Bool { finalized >= FormatVersion.lowest.rawValue }
}

public enum VersionChange {
    /// Returns the build that a rollback would restore after an upgrade to `target`. Throws for a downgrade, or a
    /// target before 0.5. An unfinished upgrade keeps its recorded rollback point, even for a new target.
    public static func checkUpgrade(
        to target: PackageBuild, hosts: [String: HostFacts],
        commands: ClusterCommands = ClusterCommands()
    )
        throws(DeployError) -> RollbackPoint?
    {
        let builds = installed(hosts)
        _ = try formatVersion(of: target)
        let recorded = RollbackPoint.latest(on: hosts)
        if let newer = builds.last, target.isOlder(than: newer) {
            throw DeployError(
                .refused,
                "version \(target.version) is older than the installed \(newer.version); use \(commands.line("rollback"))"
            )
        }
        let isUnfinished =
            isMixed(hosts)
            || hosts.values.contains {
                $0.state[RolloutRequest.upgradeBaselineKey] != nil
                    || $0.state[PackageBuild.stateKey] == PackageBuild.installing
            }
        guard recorded == nil || !isUnfinished,
            let previous = outdated(for: target, hosts),
            previous != recorded?.build
        else { return recorded }
        return RollbackPoint(build: previous, sequence: (recorded?.sequence ?? 0) + 1)
    }

    /// Throws unless the cluster can be upgraded while it runs. `format` is nil if no controller is active. The
    /// installed releases then decide, and a daemon that finds an older store refuses it without changing it.
    public static func checkRollingUpgrade(
        hosts: [String: HostFacts], format: FormatFacts?,
        commands: ClusterCommands = ClusterCommands()
    ) throws(DeployError) {
        let offline = commands.line("upgrade", flags: ["--offline"])
        guard !OfflineUpgrade.isUnfinished(on: hosts) else {
            throw DeployError(
                .refused, "an offline upgrade is unfinished; to continue it, run: \(offline)")
        }
        let cause: String
        if let format {
            guard !format.isSupported else { return }
            cause = "the cluster uses format version \(format.finalized)"
        } else if let old = installed(hosts).first(where: { $0.formatVersion == nil }) {
            cause = "version \(old.version) is installed"
        } else {
            return
        }
        throw DeployError(
            .refused,
            """
            \(cause), and a rolling upgrade needs format version \(FormatVersion.lowest.rawValue). Nothing was changed.
            without downtime: upgrade to release 0.5 with its own kvctl, and finalize that upgrade (kvctl upgrade finalize)
            with downtime and no rollback: \(offline)
            """)
    }

    /// Throws if the hosts cannot safely return to `target`. `format` is nil if no controller is active.
    public static func checkRollback(
        to target: PackageBuild, hosts: [String: HostFacts], format: FormatFacts?,
        allowsDowntime: Bool, commands: ClusterCommands = ClusterCommands()
    ) throws(DeployError) {
        let supported = try formatVersion(of: target)
        let builds = installed(hosts)
        if let newest = builds.last, newest.isOlder(than: target) {
            throw DeployError(
                .refused,
                "version \(target.version) is newer than the installed \(newest.version); use \(commands.line("upgrade"))"
            )
        }
        if let format {
            guard format.finalized > supported.rawValue else { return }
            throw DeployError(
                .refused,
                "cannot roll back to \(target.version): the upgrade is finalized. The cluster uses format version "
                    + "\(format.finalized), and \(target.version) reads up to \(supported.rawValue)"
            )
        }
        // One daemon without the new format version prevents its finalization.
        let blocksFinalization = hosts.values.contains { host in
            DaemonRole.allCases.contains { host.packages[$0.program] != nil }
                && PackageBuild(installedOn: host)?.formatVersion == supported
                && !host.units.values.contains(where: \.runsReplacedBinary)
        }
        guard !blocksFinalization, !allowsDowntime else { return }
        throw DeployError(
            .refused,
            "no controller is active, so it is unknown whether the upgrade is finalized. --allow-downtime rolls "
                + "back anyway; if it is finalized, \(target.version) exits without changing any data"
        )
    }

    /// Returns the distinct builds that are installed on the hosts, oldest first.
    public static func installed(_ hosts: [String: HostFacts]) -> [PackageBuild] {
        Set(hosts.values.compactMap(PackageBuild.init(installedOn:))).sorted {
            $0.isOlder(than: $1) || !$1.isOlder(than: $0) && $0.id < $1.id
        }
    }

    /// Returns the oldest installed build that an upgrade to `target` replaces, with the variants of all hosts.
    private static func outdated(for target: PackageBuild, _ hosts: [String: HostFacts])
        -> PackageBuild?
    {
        installed(hosts).first { !$0.matches(target) }?
            .withVariants(hosts.compactMapValues(PackageBuild.init(installedOn:)))
    }

    /// Returns whether the hosts have different builds, other than variants of one build for different distributions.
    /// Two builds count as such variants if one was installed from a directory that also held the other.
    private static func isMixed(_ hosts: [String: HostFacts]) -> Bool {
        var relatives: [PackageBuild: Set<String>] = [:]
        for host in hosts.values {
            guard let build = PackageBuild(installedOn: host) else { continue }
            let stored = (host.state[PackageBuild.relativesKey] ?? "").split(separator: " ")
                .map(String.init)
            // An installation by an older kvctl leaves the previous list in place.
            let isCurrent = build.digests.isSubset(of: stored)
            relatives[build, default: []].formUnion(isCurrent ? stored : [])
        }
        return relatives.contains { one, ofOne in
            relatives.contains { other, ofOther in
                !one.matches(other) && ofOne.isDisjoint(with: other.digests)
                    && ofOther.isDisjoint(with: one.digests)
            }
        }
    }

    private static func formatVersion(of build: PackageBuild) throws(DeployError) -> FormatVersion {
        guard let version = build.formatVersion else {
            throw DeployError(
                .refused,
                "version \(build.version) predates 0.5, the oldest release that this kvctl installs"
            )
        }
        return version
    }
}
