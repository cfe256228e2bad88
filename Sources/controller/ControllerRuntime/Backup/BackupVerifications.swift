// Verifications of a backup: of the metadata or of the data.

import ControllerCore
import EventLoop
import KVBase

/// One after the other on threads of their own: a long one delays no list. The newest can be asked for how far it is, and for
/// its result. On the loop's thread.
final class BackupVerifications<View: Encodable & Sendable> {
    typealias Found = (view: View, outcome: Result<String, DatabaseError>)

    private let name: String
    private let threads: BackgroundJobs
    private let record: (View) -> Void
    private var operation: OperationID?
    private var job = JobProgress()
    private var result: View?

    /// `name`: of the threads. `note`: takes what each of them found.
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
            // Cancelled, or the next controller to act asks for it again; that may be this one.
            case .failure(let error): guard error.code != .notLeader else { return }
            }
            ended(found.flatMap(\.outcome))
        }
    }

    /// `id`: nil for whichever is under way.
    func stop(_ id: OperationID? = nil) {
        if id == nil || id == operation { job.stop() }
    }

    /// How many objects of how many were read.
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
