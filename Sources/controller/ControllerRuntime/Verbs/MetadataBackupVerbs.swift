import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import MetadataBackup
import ObjectStore

/// Handles the verbs about the metadata backup.
struct MetadataBackupVerbs {
    let context: AdminContext
    let backups: BackupServices

    func showBackup(_ call: APICall<API.BackupStatus>) throws(DatabaseError) {
        call.succeed(try backups.requireMetadata().statusView())
    }

    func startBackupNow(_ call: APICall<API.BackUpMetadata>) throws(DatabaseError) {
        _ = try backups.requireMetadata()
        context.submit(.backup, call)
    }

    func startVerification(_ call: APICall<API.VerifyBackup>) throws(DatabaseError) {
        _ = try backups.requireMetadata()
        context.submit(.verifyBackup, call)
    }

    func showVerification(_ call: APICall<API.ShowBackupVerification>) throws(DatabaseError) {
        call.succeed(try backups.requireMetadata().verifications.result(of: call.request.operation))
    }

    func showBackupJob(_ call: APICall<API.ShowBackupJob>) throws(DatabaseError) {
        call.succeed(try backups.requireMetadata().jobs.view(call.request.job))
    }

    func listBackup(_ call: APICall<API.ListBackup>) throws(DatabaseError) {
        try start(call) { (archive, _) throws(DatabaseError) in
            BackupListView(try archive.catalog(), destination: archive.destination.description)
        }
    }

    func showBackedUpState(_ call: APICall<API.ShowBackup>) throws(DatabaseError) {
        let text = call.request.at ?? BackupPoint.newest.text
        guard let recoveryPoint = BackupPoint(text) else {
            throw DatabaseError(
                .invalidRequest,
                "the argument 'at' must be newest, revision:N or time:MILLISECONDS, not "
                    + "'\(text)'")
        }
        try start(call) { (archive, progress) throws(DatabaseError) in
            let state = try archive.state(
                at: recoveryPoint, now: EventLoop.wallClockMillis()
            ) { progress.set(done: $0, total: $1) }
            return try BackupContentsView(state, destination: archive.destination.description)
        }
    }

    private func start<Request, View>(
        _ call: APICall<Request>,
        _ work: @escaping @Sendable (BackupArchive, JobProgress) throws(DatabaseError) -> View
    ) throws(DatabaseError) where Request.Response == BackupJobView<View> {
        let backup = try backups.requireMetadata()
        let archive = backup.service.archive
        let (id, progress) = try backup.jobs.add(call.context.verb)
        backup.threads.run("backup-job") { () throws(DatabaseError) -> JSONValue in
            JSONValue(encoding: try work(archive, progress))
        } _: { result in
            backup.jobs.end(id, result)
        }
        call.succeed(startedJob: id)
    }
}
