// Long-running backup work that operators request. A tool starts a job and polls it until it has ended.

import AdminAPI
import KVBase
import Synchronization

/// The progress of a backup job, counted in objects. The job's thread writes it, and the event loop reads it.
final class JobProgress: Sendable {
    private let state = Mutex((done: 0, total: 0, isStopped: false))

    var value: (done: Int, total: Int) { state.withLock { ($0.done, $0.total) } }

    func set(done: Int, total: Int) {
        state.withLock { ($0.done, $0.total) = (done, total) }
    }

    /// Records the progress, and throws if the job was cancelled.
    func advance(done: Int, total: Int) throws(DatabaseError) {
        set(done: done, total: total)
        guard !state.withLock({ $0.isStopped }) else {
            throw DatabaseError(.notLeader, "the backup job was cancelled")
        }
    }

    func stop() { state.withLock { $0.isStopped = true } }
}

/// Holds the progress and results of the most recent backup jobs, such as planning a restore, for clients to poll.
/// Confined to the event loop thread.
final class BackupJobs {
    private struct Job {
        var id: UInt64
        var verb: String
        var progress = JobProgress()
        var outcome: Result<JSONValue, DatabaseError>?
    }

    private static let retainedMax = 32
    private static let runningMax = 4

    private var jobs: [Job] = []
    private var issued: UInt64 = 0

    /// Registers a new job. Throws if too many are running.
    func add(_ verb: String) throws(DatabaseError) -> (id: UInt64, progress: JobProgress) {
        guard jobs.count(where: { $0.outcome == nil }) < Self.runningMax else {
            throw DatabaseError(
                .overloaded,
                "\(Self.runningMax) backup jobs are already running; wait for one to finish")
        }
        if jobs.count >= Self.retainedMax,
            let oldest = jobs.firstIndex(where: { $0.outcome != nil })
        {
            jobs.remove(at: oldest)
        }
        issued += 1
        let job = Job(id: issued, verb: verb)
        jobs.append(job)
        return (issued, job.progress)
    }

    func end(_ id: UInt64, _ outcome: Result<JSONValue, DatabaseError>) {
        guard let index = jobs.firstIndex(where: { $0.id == id }) else { return }
        jobs[index].outcome = outcome
    }

    func view(_ id: UInt64) throws(DatabaseError) -> BackupJobView<JSONValue> {
        guard let job = jobs.first(where: { $0.id == id }) else {
            throw DatabaseError(
                .refused,
                "backup job \(id) not found; the active controller may have changed, so retry the command"
            )
        }
        let progress = job.progress.value
        var view = BackupJobView<JSONValue>(
            job: id, verb: job.verb, state: "running", done: progress.done, total: progress.total)
        switch job.outcome {
        case nil: break
        case .success(let result):
            view.state = "done"
            view.result = result
        case .failure(let error):
            view.state = "failed"
            view.code = "\(error.code)"
            view.message = error.message
        }
        return view
    }
}

extension APICall {
    func succeed<Output>(startedJob id: UInt64) where Request.Response == BackupJobView<Output> {
        succeed(BackupJobView(job: id, verb: context.verb, state: "running", done: 0, total: 0))
    }
}
