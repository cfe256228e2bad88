// The result of checking hosts against a topology.

import KVBase

public struct CheckFinding: Hashable, Sendable {
    /// The kind of problem that a host check found. The raw values appear in JSON output.
    public enum Code: String, CaseIterable, Sendable {
        case ssh, sudo, incomplete
        case sameMachine = "same-machine"
        case distribution, systemd, packages
        case portInUse = "port-in-use"
        case portBlocked = "port-blocked"
        case address
        case clockSkew = "clock-skew"
        case clockSync = "clock-sync"
        case notMounted = "not-mounted"
        case notWritable = "not-writable"
        case fileSystem = "file-system"
        case rootDisk = "root-disk"
        case sharedDisk = "shared-disk"
        case freeSpace = "free-space"
        case slowSync = "slow-sync"
        case localBackup = "local-backup"
        case foreignBackup = "foreign-backup"
        case backupAccess = "backup-access"
        case hostLoss = "host-loss"
        case zoneLoss = "zone-loss"
        case secret
    }

    public enum Severity: String, Sendable {
        case warning, failure
    }

    public var severity: Severity
    public var code: Code
    /// The host that the finding is about, or nil if it concerns the whole cluster.
    public var host: String?
    public var message: String
    public var remedy: String

    init(_ severity: Severity, _ code: Code, host: String?, _ message: String, remedy: String) {
        self.severity = severity
        self.code = code
        self.host = host
        self.message = message
        self.remedy = remedy
    }
}

/// The facts of the hosts, and what was measured on them. All dictionaries are keyed by host name.
public struct CheckObservations: Sendable {
    public var facts: [String: HostFacts] = [:]
    /// Why a host could not be examined, or not completely.
    public var errors: [String: DeployError] = [:]
    public var clocks: [String: ClockReading] = [:]
    /// The result of the fsync latency test, by host name and then by data directory.
    public var syncs: [String: [String: SyncProbe]] = [:]
    public var backup: BackupObservations?
    /// The error for each address that a host could not listen on, by host name and then by address.
    public var listenFailures: [String: [SocketAddress: String]] = [:]
    /// The ports of other hosts that each host could not connect to, by the connecting host's name.
    public var blocked: [String: [Endpoint]] = [:]
    /// By host name, why the topology's package directory cannot supply the packages that the host needs.
    public var packageProblems: [String: String] = [:]
    /// Why the topology's packages are unusable on any host.
    public var packageSourceProblem: String?
    /// Why secrets cannot be read on the operator's machine, by their key in the topology file.
    public var secretProblems: [String: String] = [:]
    /// The hosts that get their packages from the top level of the package directory, because it has no subdirectory
    /// for their distribution.
    public var commonPackageUsers: [String] = []
    /// Why the deployment lock could not be taken. Ports are then not tested, since its holder may be testing them too.
    public var lockError: DeployError?

    public init() {}
}

public struct CheckReport: Sendable {
    /// All findings, with the failures first.
    public let findings: [CheckFinding]
    /// Remarks that do not affect the result, even with `--strict`. A file that passed the check of a release must keep
    /// passing, so a new check reports here unless it proves that the cluster cannot work as the file describes.
    public let notes: [ApplyRemark]
    public let observations: CheckObservations

    public init(_ topology: Topology, _ observations: CheckObservations) {
        let backup: [CheckFinding] = observations.backup?.findings ?? []
        let all = [
            SystemChecks.findings(topology, observations), SecretChecks.findings(observations),
            NetworkChecks.findings(topology, observations),
            ClockChecks.findings(observations.clocks), backup.filter { $0.severity == .failure },
            DiskChecks.findings(topology, observations), LayoutChecks.findings(topology),
        ].joined()
        findings = all.filter { $0.severity == .failure } + all.filter { $0.severity == .warning }
        var notes: [ApplyRemark] = SystemChecks.notes(observations)
        notes += SecretChecks.notes(observations)
        for warning in backup where warning.severity == .warning {
            notes.append(
                ApplyRemark(
                    .backupAccess, host: warning.host, "\(warning.message); \(warning.remedy)"))
        }
        self.notes = notes + LayoutChecks.notes(topology)
        self.observations = observations
    }

    public var hasFailures: Bool { findings.contains { $0.severity == .failure } }

    /// The failures that stop `apply`. SSH, sudo and package failures are left out, because `apply` decides for itself
    /// which hosts and packages it needs.
    public var blockers: [CheckFinding] {
        findings.filter { $0.severity == .failure && ![.ssh, .sudo, .packages].contains($0.code) }
    }
}
