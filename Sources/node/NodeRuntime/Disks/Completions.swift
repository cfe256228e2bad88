import EventLoop
import KVBase
import Synchronization
import Threads

/// Runs jobs on worker threads and their continuations on the loop, in the order in which the jobs end. Continuations
/// stay on the loop; only a job's number and error cross threads. The continuation of a failed job is dropped, and
/// `onError` is called.
final class Completions {
    private(set) var mailbox: Mailbox<(UInt64, DatabaseError?)>
    private var waiting: [UInt64: () -> Void] = [:]
    private var nextNumber: UInt64 = 1
    private let onError: (DatabaseError) -> Void

    init(_ loop: EventLoop, onError: @escaping (DatabaseError) -> Void) {
        self.onError = onError
        var deliver: ([(UInt64, DatabaseError?)]) -> Void = { _ in }
        mailbox = loop.makeMailbox(capacity: 1 << 16) { deliver($0) }
        deliver = { [unowned self] results in
            for (number, error) in results { finish(number, error) }
        }
    }

    func add(_ body: @escaping () -> Void) -> UInt64 {
        defer { nextNumber += 1 }
        waiting[nextNumber] = body
        return nextNumber
    }

    /// Runs a job that handles its own failures on `thread`, then calls back on the loop.
    func run(
        on thread: WorkerThread, _ job: @escaping @Sendable () -> Void,
        then body: @escaping () -> Void
    ) {
        let number = add(body)
        let mailbox = mailbox
        thread.submit {
            job()
            _ = mailbox.post((number, nil))
        }
    }

    /// Runs a job on `thread`, then passes its result to a callback on the loop.
    func fetch<Value: Sendable>(
        on thread: WorkerThread, _ job: @escaping @Sendable () -> Value,
        then body: @escaping (Value) -> Void
    ) {
        let carried = Carried<Value>()
        run(on: thread) {
            let value = job()
            carried.value.withLock { $0 = value }
        } then: {
            if let value = carried.value.withLock({ $0 }) { body(value) }
        }
    }

    private final class Carried<Value: Sendable>: Sendable {
        let value = Mutex<Value?>(nil)
    }

    /// Drops the continuation of a job that was never started.
    func forget(_ number: UInt64) { waiting[number] = nil }

    /// Releases the pending continuations and all that they hold. Call after the loop has ended.
    func close() { waiting.removeAll() }

    private func finish(_ number: UInt64, _ error: DatabaseError?) {
        let body = waiting.removeValue(forKey: number)
        if let error { onError(error) } else { body?() }
    }
}
