// The status of the data and metadata backups together: `backup status` and `backup kit`.

import AdminAPI
import OperatorClient

struct BackupOverview {
    /// The status of the metadata and data backups. Each is nil if that backup is not configured, but never both.
    private let metadata: APIReply<BackupStatusView>?
    private let data: APIReply<DataBackupStatusView>?
    private let scope: BackupScope

    init(_ scope: BackupScope, _ cluster: Cluster) throws(Failure) {
        self.scope = scope
        do throws(Failure) {
            data = try cluster.call(API.DataBackupStatus())
        } catch {
            // The data backup is not configured.
            guard [.refused, .usage].contains(error.code) else { throw error }
            data = nil
        }
        // If no backup in scope is configured, ask again so that the controller's explanation is thrown.
        let isMissing = scope.metadata == nil && (data == nil || !scope.includesData)
        metadata = isMissing ? try cluster.call(API.BackupStatus()) : scope.metadata
    }

    var isHealthy: Bool {
        if let metadata, metadata.lagSeconds >= 10 || !metadata.problem.isEmpty { return false }
        guard scope.includesData else { return true }
        guard let data = data?.body else { return false }
        return data.isHealthy && data.recoveryPoint != 0 && data.gap.value == nil
            && data.lastVerify.value?.succeeded != false
    }

    var json: JSONValue { BackupScope.document(metadata: metadata?.json, data: data?.json) }

    func status(_ palette: Palette) -> [String] {
        var lines = ["recovery point: " + recoveryPoint(palette), "", palette.strong("metadata")]
        lines += metadata.map { BackupReport.status($0.body, palette) } ?? ["not backed up"]
        if let data {
            lines += ["", palette.strong("data")] + DataBackupReport.status(data.body, palette)
        }
        return lines
    }

    private func recoveryPoint(_ palette: Palette) -> String {
        guard let data = data?.body else {
            return palette.warning("none; records are not backed up (set backup.destination)")
        }
        guard let point = data.recoveryPoint else { return "not reported by this controller" }
        guard point > 0 else { return palette.warning("none is confirmed for all tables") }
        guard data.lastVerify.value?.succeeded != false else {
            return palette.bad("unknown, as the last verification failed (kvctl backup verify)")
        }
        let lag = metadata?.lagSeconds ?? 0
        return Clock.text(point)
            + (lag > 0 ? palette.warning("; users and settings are \(lag) s behind") : "")
    }

    func kit(_ palette: Palette) -> [String] {
        var lines = ["To restore this cluster after losing all its machines, keep these off-site:"]
        func isBucket(_ location: String) -> Bool { location.contains("://") }
        func describe(_ location: String?, _ setting: String) -> String {
            guard let location else { return palette.warning("none is configured") }
            return isBucket(location) ? "the value of \(setting) (\(location))" : location
        }
        if let shared = metadata?.body.sharedDestination {
            lines.append("  destination      \(shared)")
        } else {
            lines.append("  data backup      " + describe(data?.destination, "data-backup.to"))
            lines.append("  metadata backup  " + describe(metadata?.destination, "backup.to"))
        }
        if isBucket(data?.destination ?? "") || isBucket(metadata?.destination ?? "") {
            lines.append("  S3 credentials   any with read access")
        }
        if data?.isEncrypted == true || metadata?.body.isEncrypted == true {
            lines.append(
                "  encryption key   the backup.key or data-backup.key file: "
                    + palette.bad("the backup is unreadable without it"))
        }
        return lines + [
            "  CA root secret   DATA/security/seal of a controller, to keep certificates valid (kvctl security status)"
        ]
    }
}

extension DataBackupStatusView {
    /// The time by which the backup's lag exceeds its upload interval, in milliseconds; 0 if it does not.
    var overdueMillis: UInt64 { lagMillis - min(lagMillis, intervalMillis ?? 1_000) }

    var isHealthy: Bool {
        overdueMillis < 9_000 && problem.isEmpty && nodes.allSatisfy(\.problem.isEmpty)
    }
}
