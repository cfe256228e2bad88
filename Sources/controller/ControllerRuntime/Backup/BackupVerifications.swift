import ControllerCore
import EventLoop
import KVBase

/// Runs backup verifications one at a time on their own queue, so that a long verification does not delay other backup
/// requests. It keeps the progress and result of the newest verification. Confined to the event loop thread.
final class BackupVerifications<View: Encodable & Sendable> {
    typealias Found = (view: View, outcome: Result<String, DatabaseError>)

    private let name: String
    private let threads: BackgroundJobs
    private let record: (View) -> Void
    private var operation: OperationID?
    private var job = JobProgress()
    private var result: View?

    /// `name` names the threads. `record` receives the result of each verification.
    init(_ name: String, _ loop: EventLoop, record: @escaping (View) -> Void) {
        self.name = name
        self.record = record
        threads = BackgroundJobs(loop)
    }

    func close() { threads.close() }

    func run(
        _ id: OperationID,
        _ verify: @escaping @Sendable (JobProgress) throws(DatabaseError) -> Found,
        ended: @escaping (Result<String, DatabaseError>) -> Void
    ) {
        let job = JobProgress()
        (operation, self.job, result) = (id, job, nil)
        threads.run(name) { () throws(DatabaseError) in
            try verify(job)
        } _: { [unowned self] found in
            switch found {
            case .success(let found):
                record(found.view)
                if operation == id { result = found.view }
            // `.notLeader` means that the verification was cancelled, or that the next active controller, which may be
            // this one, will request it again.
            case .failure(let error): guard error.code != .notLeader else { return }
            }
            ended(found.flatMap(\.outcome))
        }
    }

    /// Stops the verification of operation `id`, or, without `id`, whichever is running.
    func stop(_ id: OperationID? = nil) {
        if id == nil || id == operation { job.stop() }
    }

    /// The newest verification, which may have ended, and its progress in objects.
    var progress: (operation: OperationID, done: Int, total: Int)? {
        operation.map { ($0, job.value.done, job.value.total) }
    }

    func result(of id: UInt32) throws(DatabaseError) -> View {
        guard operation?.rawValue == id, let result else {
            throw DatabaseError(
                .refused,
                "this controller has no result for operation \(id): the active controller "
                    + "changed, or a later verification was started; see kvctl ops show \(id)")
        }
        return result
    }
}
