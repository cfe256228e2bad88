// Captures the state of the backup services for `ClusterReports`.

import ClusterReports
import DataBackup
import KVBase
import MetadataBackup
import ObjectStore

extension MetadataBackupState {
    init(_ service: BackupService, now: Instant) {
        let status = service.status
        self.init(
            destination: service.destination.description, lagMillis: status.lag(at: now),
            isEstablished: status.isRunning && status.lastSuccess > 0, problem: status.problem)
    }
}

extension SnapshotProgress {
    init(_ progress: BackupProgress) {
        switch progress {
        case .encoding(let done, let total): self.init(.encoding, done: done, total: total)
        case .storing(let done, let total): self.init(.storing, done: done, total: total)
        case .readingBack(let done, let total): self.init(.readingBack, done: done, total: total)
        }
    }
}

extension DataBackupState {
    init(_ manager: DataBackupManager) {
        self.init(
            destination: manager.destination.store.description,
            isEncrypted: manager.destination.isEncrypted)
        (summary, problem) = (manager.summary, manager.problem)
        (emptiedAfter, harmlessGaps) = (manager.emptiedAfter, manager.harmlessGaps)
    }
}
