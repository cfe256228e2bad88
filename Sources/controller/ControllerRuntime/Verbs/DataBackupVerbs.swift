import AdminAPI
import BackupCore
import ClusterReports
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import RPC

/// Handles the verbs about the data backup, except restores.
struct DataBackupVerbs {
    let context: AdminContext
    let backups: BackupServices

    func showDataBackup(_ call: APICall<API.DataBackupStatus>) throws(DatabaseError) {
        call.succeed(try context.views().dataBackup(DataBackupState(try backups.requireData())))
    }

    func startDataBackup(_ call: APICall<API.BackUpData>) throws(DatabaseError) {
        _ = try backups.requireData()
        context.submit(.backUpData, call)
    }

    func startDataVerification(_ call: APICall<API.VerifyDataBackup>) throws(DatabaseError) {
        _ = try backups.requireData()
        context.submit(.verifyData, call)
    }

    func showDataVerification(_ call: APICall<API.ShowDataVerification>) throws(DatabaseError) {
        call.succeed(try backups.requireData().verifications.result(of: call.request.operation))
    }

    func startDrill(_ call: APICall<API.StartDrill>) throws(DatabaseError) {
        _ = try backups.requireData()
        context.submit(.drill(table: call.request.table), call)
    }

    func listDataBackup(_ call: APICall<API.ListDataBackup>) throws(DatabaseError) {
        let destination = try backups.requireData().destination.store.description
        try start(call) { (archive, progress) throws(DatabaseError) in
            DataBackupListView(
                try archive.load { progress.set(done: $0, total: $1) }, destination: destination)
        }
    }

    /// Starts a job that pins a recovery point, which exempts it from backup retention, or unpins it if the request's
    /// `enabled` is false.
    func pinRecoveryPoint(_ call: APICall<API.KeepRecoveryPoint>) throws(DatabaseError) {
        let note = call.request.value ?? ""
        let ends = call.request.enabled == false
        let recoveryPoint =
            ends
            ? try RecoveryPointParser(now: context.core.clock.time).sequencer(call.request.at)
            : try RecoveryPointParser(now: context.core.clock.time).pastSequencer(call.request.at)
        let backup = try backups.requireData()
        let controller = try context.controller()
        let archive = backup.destination.archive(of: controller.cluster)
        let (id, _) = try backup.jobs.add(call.context.verb)
        backup.change("keep-moment") { () throws(DatabaseError) -> JSONValue in
            var known = try archive.load()
            let before = known.kept.count
            known.kept.removeAll { $0.recoveryPoint == recoveryPoint }
            guard !ends || known.kept.count < before else {
                throw DatabaseError(
                    .refused, "no such recovery point is kept; see: kvctl backup points")
            }
            if !ends {
                if let oldest = known.oldest, recoveryPoint < oldest {
                    throw DatabaseError(
                        .refused,
                        "the backup does not cover \(recoveryPoint.utc): it begins at \(oldest.utc)"
                    )
                }
                known.kept.append(PinnedRecoveryPoint(recoveryPoint: recoveryPoint, note: note))
            }
            try archive.store(catalogue: known)
            return JSONValue(encoding: NothingView())
        } _: { result in
            backup.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }

    private func start<Request, View>(
        _ call: APICall<Request>,
        _ work: @escaping @Sendable (DataArchive, JobProgress) throws(DatabaseError) -> View
    ) throws(DatabaseError) where Request.Response == BackupJobView<View> {
        let backup = try backups.requireData()
        let controller = try context.controller()
        let archive = backup.destination.archive(of: controller.cluster)
        let (id, progress) = try backup.jobs.add(call.context.verb)
        backup.threads.run("data-backup") { () throws(DatabaseError) in
            JSONValue(encoding: try work(archive, progress))
        } _: { result in
            backup.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }
}
