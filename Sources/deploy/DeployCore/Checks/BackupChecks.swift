// Whether the backup destination is free for this cluster, and whether its hosts can use it.

import KVBase

/// The result of one host's test of the backup destination, in which the service user writes, reads and deletes test
/// objects.
public struct BackupAttempt: Equatable, Sendable {
    public var userID: String
    public var writeFailure: String?
    /// Why the host could not read the test objects of other hosts, by the writer's name.
    public var readFailures: [String: String] = [:]
    public var deleteFailure: String?

    public init(userID: String) { self.userID = userID }
}

public struct BackupObservations: Equatable, Sendable {
    public enum Owner: Equatable, Sendable {
        /// The cluster is being created, and no controller has run yet, so any backup at the destination belongs to
        /// another cluster.
        case newCluster
        case cluster(String)
        /// The cluster exists, but does not respond, and no host has recorded its ID.
        case unknown
    }

    public var destination: BackupLocation
    public var owner: Owner
    /// The backups at the destination. For a new cluster, they include those of restored clusters below it.
    public var contents: [BackupContents] = []
    /// Why `contents` could not be read.
    public var readFailure: String?
    /// The host on which the service user got `readFailure`. Nil if only root or the operator's machine tried to read,
    /// since their access says little about whether the daemons have access.
    public var reader: String?
    public var attempts: [String: BackupAttempt] = [:]
    /// The hosts that have used the destination before, and whose access `apply` does not change.
    public var established: Set<String> = []
    /// Writes the commands that the remedies suggest.
    public var commands = ClusterCommands()

    public init(_ destination: BackupLocation, owner: Owner) {
        (self.destination, self.owner) = (destination, owner)
    }

    public var foreign: BackupContents? {
        switch owner {
        case .newCluster: contents.first
        case .cluster(let id): contents.first { !$0.clusters.contains(id) }
        case .unknown: nil
        }
    }

    public var findings: [CheckFinding] {
        if let foreign { return [finding(about: foreign)] }
        var findings: [CheckFinding] = []
        if let readFailure {
            findings.append(
                CheckFinding(
                    reader == nil ? .warning : .failure, .backupAccess, host: reader,
                    "cannot read \(destination): \(readFailure)",
                    remedy: reader == nil
                        ? "check the destination; apply tests it from each host once the packages are installed"
                        : remedy))
        }
        for (host, attempt) in attempts.sorted(by: { $0.key < $1.key }) {
            findings += self.findings(of: host, attempt)
        }
        for index in findings.indices where isOutage(on: findings[index].host) {
            findings[index].severity = .warning
        }
        return findings
    }

    /// Whether a failed backup test on `host` seems to be an outage of the destination, because access that used to
    /// work (`established`) fails too. Such a failure is only a warning, so that it cannot keep an operator from adding
    /// or replacing a host.
    private func isOutage(on host: String?) -> Bool {
        guard !established.isEmpty else { return false }
        if readFailure != nil || host.map(established.contains) == true { return true }
        let known = attempts.filter { established.contains($0.key) }.values
        return !known.isEmpty && known.allSatisfy { $0.writeFailure != nil }
    }

    private func finding(about foreign: BackupContents) -> CheckFinding {
        let other = "set `backup` in the file to an unused destination"
        let restore = commands.line(
            "apply", flags: ["--restore-from", destination.description, "--root-secret", "FILE"])
        return CheckFinding(
            .failure, .foreignBackup, host: nil,
            "\(foreign.location) holds the backup of another cluster "
                + "(\(foreign.clusters.joined(separator: ", ")), last written \(foreign.lastWrite))",
            remedy: owner == .newCluster ? "\(other), or restore that cluster: \(restore)" : other)
    }

    private func findings(of host: String, _ attempt: BackupAttempt) -> [CheckFinding] {
        func failure(_ message: String) -> [CheckFinding] {
            [CheckFinding(.failure, .backupAccess, host: host, message, remedy: remedy)]
        }
        if let cause = attempt.writeFailure {
            return failure("the user rangekeeper cannot write to \(destination): \(cause)")
        }
        let writers = attempt.readFailures.keys.sorted()
        if let cause = writers.first.flatMap({ attempt.readFailures[$0] }) {
            return failure(
                "the user rangekeeper cannot read what \(writers.joined(separator: ", ")) wrote to "
                    + "\(destination): \(cause)")
        }
        guard let cause = attempt.deleteFailure else { return [] }
        return [
            CheckFinding(
                .warning, .backupAccess, host: host,
                "cannot delete the test object in \(destination), so expired backups will stay too: \(cause)",
                remedy: "allow deletions, unless the destination is meant to keep everything")
        ]
    }

    private var remedy: String {
        guard destination.isDirectory else {
            return
                "check the URL, the credentials, the bucket's permissions and the host's firewall"
        }
        let hostsByID = Dictionary(grouping: attempts.keys.sorted()) { attempts[$0]?.userID ?? "" }
        guard hostsByID.count > 1 else {
            return
                "mount the same shared storage read-write on all hosts, and make the user rangekeeper "
                + "the owner of \(destination) and its contents"
        }
        let list = hostsByID.sorted { $0.key < $1.key }
            .map { "\($0) on \($1.joined(separator: ", "))" }.joined(separator: "; ")
        return
            "give the user rangekeeper the same UID on all hosts (\(list)) with `usermod -u`, and "
            + "`chown -R` its disks and the backup directory"
    }
}
