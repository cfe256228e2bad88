// Verifies the data backup directly at its destination, and reports the result of a verification.

import AdminAPI
import BackupCore
import DataBackup
import KVBase
import MetadataBackup
import MetadataRecovery
import ObjectStore
import Quantities

/// Checks a data backup without a cluster, for `backup verify --from`.
enum OfflineDataVerification {
    /// Verifies the data backup in `source` for the cluster whose hexadecimal ID is `cluster`. If `cluster` is nil,
    /// uses the cluster that wrote the metadata backup, or else the only cluster in the data backup.
    static func run(_ source: BackupSource, cluster: String?) throws(Failure)
        -> DataVerificationView
    {
        guard let location = source.dataLocation else {
            throw Failure(
                .refused,
                "\(source.location) holds no data backup: pass the value of backup.destination or data-backup.to"
            )
        }
        let backup = DataBackupDestination(
            readOnly: try BackupSource.open(location, credentials: source.credentials),
            keys: source.keys)
        // A damaged metadata backup, which `backup verify` reports, must not prevent this check.
        let metadata =
            source.hasMetadata ? try? source.archive.state(at: .newest, now: Clock.now) : nil
        let id = try chooseCluster(in: backup, cluster ?? metadata.map { hex($0.cluster) })
        let tables = metadata.flatMap { state in
            state.cluster == id ? try? InheritedMetadata(state.records).tables(asOf: state.at) : nil
        }
        defer { ProgressLine.clear() }
        let result = try failing(
            library: backup.archive(of: id).verifyOffline(
                tables, now: Clock.now, BackupJob.showProgress))
        return DataVerificationView(result, destination: backup.store.description)
    }

    private static func chooseCluster(in backup: DataBackupDestination, _ wanted: String?)
        throws(Failure) -> UInt64
    {
        let id = wanted.flatMap { UInt64(hex: $0) }
        if let wanted, id == nil {
            throw Failure(.usage, "--cluster takes 16 hexadecimal digits, not '\(wanted)'")
        }
        let found = try failing(library: backup.clusters())
        if let id, found.contains(id) { return id }
        if id == nil, found.count == 1 { return found[0] }
        let names = found.map { hex($0) }.joined(separator: ", ")
        throw Failure(
            .refused,
            found.isEmpty
                ? "\(backup.store.description) holds no data backup"
                : "\(backup.store.description) holds data backups of the clusters \(names): choose one with --cluster"
        )
    }
}

extension DataBackupReport {
    static func verification(_ result: DataVerificationView, _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = ["TABLE", "BACKUP", "LATEST RESTORABLE TIME"]
        let table = palette.table(result.tables, columns) { line in
            // With milliseconds, because --at rounds a whole second up.
            let latest = Sequencer(endOf: line.latestRestorable * 1_000_000).utc
            return [
                line.name, line.isComplete ? "complete" : palette.bad("incomplete"),
                line.latestRestorable == 0 ? "none" : latest,
            ]
        }
        let findings = result.findings
        let verdict =
            findings.isEmpty
            ? palette.good("all intact")
            : palette.bad(Quantity.of(findings.count, "finding"))
                + (result.isRestorable ? "; the newest state can still be restored" : "")
        let problems = findings.map {
            palette.bad("\($0.name): \($0.problem)")
        }
        return (result.tables.isEmpty ? [] : table) + problems + [
            "\(Quantity.of(result.objects, "object")), \(Quantity.bytes(result.bytes)) read: \(verdict)"
        ]
    }
}
