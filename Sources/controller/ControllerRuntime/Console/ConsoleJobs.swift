import EventLoop
import KVBase

/// A bounded queue of work for the web console, which runs serially off the event loop. It is never closed, so that a
/// job waiting for a hung daemon cannot delay a shutdown. Each family of verbs has its own queue, so that a hung daemon
/// delays only that family.
final class ConsoleJobs {
    private static let waitingMax = 8

    private let jobs: BackgroundJobs
    /// The alternative that the error message suggests when the queue is full.
    private let instead: String
    private var waiting = 0

    init(_ loop: EventLoop, instead: String) {
        jobs = BackgroundJobs(loop)
        self.instead = instead
    }

    func run<Value: Sendable>(
        _ name: String, _ body: @escaping @Sendable () throws(DatabaseError) -> Value,
        _ completion: @escaping (Result<Value, DatabaseError>) -> Void
    ) throws(DatabaseError) {
        guard waiting < Self.waitingMax else {
            throw DatabaseError(.overloaded, "\(waiting) requests are already queued; \(instead)")
        }
        waiting += 1
        jobs.run(name, body) { [unowned self] in
            waiting -= 1
            completion($0)
        }
    }
}
