import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import RPC

/// Builds the `ClusterViews` from which verbs, health checks and metrics read.
struct ViewSource {
    let core: CoreDriver
    var metadataBackup: MetadataBackupManager?
    var dataBackup: DataBackupManager?

    func views(of controller: Controller) -> ClusterViews {
        var views = ClusterViews(
            controller: controller, now: core.loop.now,
            wallClockNanoseconds: core.clock.time)
        views.snapshotProgress = metadataBackup?.service.progress.map(SnapshotProgress.init)
        views.verifying = [
            metadataBackup?.verifications.progress, dataBackup?.verifications.progress,
        ]
        .compactMap(\.self)
        return views
    }

    /// Returns the views of the current state. Throws on a standby.
    func views() throws(DatabaseError) -> ClusterViews { views(of: try core.requireController()) }
}
