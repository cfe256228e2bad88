import KVBase
import Threads

/// Runs blocking jobs one at a time, in order, each on a new thread, and calls their completions on the event loop. It
/// is created and used on the loop's thread. Such work is rare and at most a few jobs wait, so no thread is kept. If a
/// job's thread cannot be started, that job fails and the next one is tried.
public final class BackgroundJobs {
    public typealias Outcome = Result<any Sendable, DatabaseError>

    private struct Job {
        var name: String
        var work: @Sendable () -> Outcome
        var completion: (Outcome) -> Void
    }

    public typealias StartThread =
        (String, sending @escaping () -> Void) throws(DatabaseError) -> NamedThread

    private var queue: [Job] = []
    /// Whether the first job in the queue is running.
    private var isRunning = false
    /// A closure that waits for the running job's thread to end, or nil if there is none.
    private var join: (() -> Void)?
    private let startThread: StartThread
    private let mailbox: Mailbox<Outcome>

    public init(
        _ loop: EventLoop,
        startThread: @escaping StartThread = { (name, body) throws(DatabaseError) in
            try NamedThread(name: name, body)
        }
    ) {
        self.startThread = startThread
        var finish: (Outcome) -> Void = { _ in }
        mailbox = loop.makeMailbox(capacity: 1) { for outcome in $0 { finish(outcome) } }
        finish = { [unowned self] in ended($0) }
    }

    /// Queues `work`. `completion` is called on the loop, unless the loop ends first.
    public func run<Value: Sendable>(
        _ name: String, _ work: @escaping @Sendable () throws(DatabaseError) -> Value,
        _ completion: @escaping (Result<Value, DatabaseError>) -> Void
    ) {
        queue.append(
            Job(
                name: name,
                work: {
                    do throws(DatabaseError) { return .success(try work()) } catch {
                        return .failure(error)
                    }
                },
                completion: { outcome in
                    switch outcome {
                    case .failure(let error): completion(.failure(error))
                    case .success(let value):
                        guard let typed = value as? Value else {
                            preconditionFailure(
                                "internal error: a background job returned the wrong result type")
                        }
                        completion(.success(typed))
                    }
                }))
        start()
    }

    /// Blocks until the running job has ended, and drops the queued jobs. No completions are called.
    public func close() {
        queue.removeAll()
        isRunning = false
        join.take()?()
    }

    private func start() {
        guard !isRunning, let job = queue.first else { return }
        isRunning = true
        let mailbox = mailbox
        let work = job.work
        if let worker = Host.virtual?.makeWorker(name: job.name) {
            join = { worker.end(runningQueuedJobs: true) }
            return worker.submit { _ = mailbox.post(work()) }
        }
        do throws(DatabaseError) {
            let thread = try startThread(job.name) { _ = mailbox.post(work()) }
            join = thread.join
        } catch {
            _ = mailbox.post(.failure(error))
        }
    }

    private func ended(_ outcome: Outcome) {
        guard isRunning else { return }
        isRunning = false
        join.take()?()
        let job = queue.removeFirst()
        job.completion(outcome)
        start()
    }
}
