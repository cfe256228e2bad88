// Waiting for the result of a job on a backup.

import AdminAPI
import KVBase
import OperatorClient

enum BackupJob {
    private typealias State = BackupJobView<JSONValue>

    /// Runs a job on the metadata backup, and waits for its result. If the job fails, the exit code is always 1.
    static func onMetadata<Request: APIRequest, Output>(
        _ request: Request, _ cluster: Cluster
    ) throws(Failure) -> APIReply<Output> where Request.Response == BackupJobView<Output> {
        try result(of: run(request, cluster, polling: API.ShowBackupJob.init(job:)))
    }

    /// Runs a job on the data backup, waits for it, and returns its ID and result. If the job fails, its error
    /// determines the exit code.
    static func onData<Request: APIRequest, Output>(
        _ request: Request, _ cluster: Cluster
    ) throws(Failure) -> (id: UInt64, result: APIReply<Output>)
    where Request.Response == BackupJobView<Output> {
        let job = try run(request, cluster, polling: API.ShowDataBackupJob.init(job:))
        if let code = ErrorCode.allCases.first(where: { "\($0)" == job.code }) {
            throw Failure(ClientError(.answered(code), job.message ?? unexplained))
        }
        return (job.job, try result(of: job))
    }

    static func showProgress(_ done: Int, _ total: Int) {
        if total > 0 { ProgressLine.show("\(done) of \(total) objects") }
    }

    private static let unexplained = "the backup job failed"

    private static func run<Poll: APIRequest>(
        _ request: some APIRequest, _ cluster: Cluster, polling poll: (UInt64) -> Poll
    ) throws(Failure) -> State where Poll.Response == State {
        let started = try cluster.document(request)
        var job = try failing(started.decoded(as: State.self))
        let signals = SignalWatch()
        while job.state == "running" {
            try signals.check(after: 100, "stopped waiting; the job continues on the controller")
            job = try cluster.call(poll(job.job)).body
            showProgress(job.done, job.total)
        }
        ProgressLine.clear()
        return job
    }

    private static func result<Output>(of job: State) throws(Failure) -> APIReply<Output> {
        guard job.state == "done" else { throw Failure(.failure, job.message ?? unexplained) }
        return try failing(APIReply<Output>(job.result ?? .null))
    }
}
