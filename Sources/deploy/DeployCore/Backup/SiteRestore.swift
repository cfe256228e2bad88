// The state of `apply --restore-from`, and what follows from it for a plan.

import KVBase

/// The state of the restore from backup that created a cluster (`apply --restore-from`). The inventory keeps it for the
/// cluster's whole life.
public struct SiteRestore: Equatable, Codable, Sendable {
    public struct Request: Equatable, Sendable {
        public var source: BackupLocation
        /// An unused folder name. The new cluster keeps its own backup in this folder if its destination already holds
        /// the backup being restored.
        public var folder: String
        /// Whether the operator has supplied the lost cluster's CA root secret.
        public var hasRootSecret: Bool

        public init(source: BackupLocation, folder: String, hasRootSecret: Bool) {
            (self.source, self.folder, self.hasRootSecret) = (source, folder, hasRootSecret)
        }
    }

    /// A redirection of the restored cluster's backup into `folder` within `destination`, because the destination
    /// itself holds the backup that was restored. It applies for as long as the topology file names that destination.
    struct Diversion: Equatable, Codable, Sendable {
        var destination: String
        var folder: String
    }

    var source: String
    var diversion: Diversion?
    /// Whether the tables, users and settings have been restored. No router starts until then.
    var isComplete = false

    /// Returns the cluster's restore state, or nil if it is not a restored cluster. This run's `request` begins or
    /// continues a restore; without one, or if the restore is complete, the `stored` state is returned.
    public static func resolve(stored: SiteRestore?, _ request: Request?, _ topology: Topology)
        -> SiteRestore?
    {
        guard let request, stored?.isComplete != true else { return stored }
        var restore = SiteRestore(source: request.source.description, diversion: stored?.diversion)
        if let destination = topology.backup.map({ BackupLocation($0.destination) }),
            destination.covers(request.source), restore.diversion?.destination != destination.path
        {
            restore.diversion = Diversion(destination: destination.path, folder: request.folder)
        }
        return restore
    }
}

extension Topology {
    /// Whether the controllers derive their CA from a root secret.
    public var hasOwnCA: Bool {
        isSecure && daemons(.controller).contains { !$0.daemon.usesExternalCA }
    }

    /// The `kvctl` command that destroys a partly restored cluster, so that the restore can start over. It deletes
    /// nothing from the backup being restored.
    public var restoreReset: String {
        commands.line(
            "destroy",
            flags: backup == nil ? ["--delete-data"] : ["--delete-data", "--delete-backups"])
    }

    /// Changes the backup destination to the restored cluster's own folder within it, if `restore` has a `Diversion`
    /// for that destination.
    public mutating func divertBackup(after restore: SiteRestore?) {
        guard let destination = backup.map({ BackupLocation($0.destination) }),
            let diversion = restore?.diversion, diversion.destination == destination.path
        else { return }
        backup?.destination = destination.appending(diversion.folder).description
    }
}

extension ApplyPlan {
    public var restores: Bool {
        steps.contains { if case .cluster(.restore) = $0.action { true } else { false } }
    }

    public var probesBackup: Bool {
        steps.contains { if case .cluster(.probeBackup) = $0.action { true } else { false } }
    }
}

extension ApplySituation {
    /// The `--restore-from` request if this run must begin or continue a restore, and otherwise nil.
    var pendingRestore: SiteRestore.Request? {
        observed.restore?.isComplete == false ? options.restore : nil
    }

    /// Whether the backup destination must be tested: it is new, or a node or controller is new, has lost its data, or
    /// gets new backup credentials.
    var changesBackupAccess: Bool {
        guard let backup = topology.backup else { return false }
        return backup.destination != inventory.backup || daemons.contains(where: getsBackupAccess)
    }

    /// The hosts whose daemons keep using a destination that `apply` has verified, with the same credentials.
    var establishedBackupHosts: Set<String> {
        guard let backup = topology.backup, backup.destination == inventory.backup else {
            return []
        }
        return Set(daemons.filter { $0.daemon.role != .router }.map(\.host.name))
            .subtracting(daemons.filter(getsBackupAccess).map(\.host.name))
    }

    private func getsBackupAccess(_ hosted: HostedDaemon) -> Bool {
        guard hosted.daemon.role != .router else { return false }
        let path = HostPaths.credential("\(hosted.daemon.role.program).backup")
        return hosted.member?.phase != .joined || hasLostData(hosted)
            || observed.secretDigests[path].map { $0 != hosted.facts.files[path]?.digest } == true
    }

    var restoreRefusals: [ApplyRemark] {
        let text: String
        switch (inventory.restore, options.restore) {
        case (let stored?, nil) where !stored.isComplete:
            text =
                "a restore is unfinished; repeat the command with --restore-from "
                + "\(Shell.quote(stored.source)), or start over after \(topology.restoreReset)"
        case (let stored?, let request?)
        where stored.isComplete && BackupLocation(stored.source).path != request.source.path:
            text =
                "the cluster has already been restored from \(stored.source); omit --restore-from"
        case (nil, _?) where !isBootstrap:
            text =
                "--restore-from creates a cluster, but these hosts belong to one; use empty hosts, or "
                + "restore into a running cluster without tables with kvctl backup restore"
        // The controllers would adopt the secret that `destroy` has kept for the backup.
        case (nil, let request?)
        where !request.hasRootSecret && topology.hasOwnCA
            && daemons(.controller).contains(where: {
                $0.facts.files[ApplyPlanner.rootSecretPath] != nil
            }):
            text =
                "a controller's host still has a CA root secret in \(ApplyPlanner.rootSecretPath); "
                + "pass a copy of it as --root-secret, or move it away to get a new one"
        default: return []
        }
        return [ApplyRemark(.restore, text)]
    }

    var restoreNotes: [ApplyRemark] {
        guard let diversion = observed.restore?.diversion, let backup = topology.backup,
            BackupLocation(backup.destination).path
                == BackupLocation(diversion.destination).appending(diversion.folder).path
        else { return [] }
        return [
            ApplyRemark(
                .backupFolder,
                "this cluster was restored from the file's destination, which it leaves as it is; "
                    + "its own backup is in \(backup.destination)")
        ]
    }
}
