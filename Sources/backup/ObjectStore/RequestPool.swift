// Overlaps blocking requests to a store, so that many small objects do not cost a round trip each.

import KVBase
import Synchronization
import Threads

/// Runs blocking requests to one object store concurrently, on a limited number of threads. The threads exist only
/// during a `forEach` call.
public final class RequestPool: Sendable {
    /// Runs every request on the caller's thread.
    public static let serial = RequestPool(width: 1)

    /// The most concurrent requests of one `forEach` call. All calls together use at most twice as many threads.
    public let width: Int
    private let threads = Mutex(0)

    public init(width: Int) { self.width = width }

    /// Runs `request` for the items concurrently, and passes the results to `consume` in the order
    /// of the items, on the caller's thread. At most `atOnce` results are in progress or in memory.
    /// If `consume` throws, the call waits for the requests in progress and starts no more.
    public func forEach<Item: Sendable, Value: Sendable>(
        _ items: [Item], atOnce: Int = .max,
        request: @escaping @Sendable (Item) throws(DatabaseError) -> Value,
        consume: (Item, Result<Value, DatabaseError>) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let wanted = max(1, min(width, atOnce, items.count))
        // A window wider than the threads keeps them busy behind one slow request.
        let window = RequestWindow(count: items.count, size: max(1, min(atOnce, 4 * width))) {
            index in Result { () throws(DatabaseError) in try request(items[index]) }
        }
        var workers: [NamedThread] = []
        defer {
            window.close()
            for worker in workers { worker.join() }
            threads.withLock { $0 -= workers.count }
        }
        for item in items {
            while wanted > 1, workers.count < wanted, let worker = start({ window.work() }) {
                workers.append(worker)
            }
            if workers.isEmpty { window.runNext() }
            try consume(item, window.first())
            window.advance()
        }
    }

    private func start(_ work: @escaping @Sendable () -> Void) -> NamedThread? {
        // A virtual host has no threads, so the caller runs the requests itself.
        guard Host.virtual == nil else { return nil }
        return threads.withLock { count in
            guard count < 2 * width, let thread = try? NamedThread(name: "store-request", work)
            else { return nil }
            count += 1
            return thread
        }
    }
}

/// Runs numbered requests on worker threads and returns their results in order. A sliding window limits how many are
/// running or unconsumed. It is `@unchecked Sendable` because `monitor` guards all its variables.
private final class RequestWindow<Value: Sendable>: @unchecked Sendable {
    private let request: @Sendable (Int) -> Value
    private let monitor = Monitor()
    /// Counts the free slots in the window.
    private let freeSlots = Semaphore()
    private var unstarted: Range<Int>
    private var start = 0
    private var results: [Int: Value] = [:]

    init(count: Int, size: Int, request: @escaping @Sendable (Int) -> Value) {
        self.request = request
        unstarted = 0..<count
        for _ in 0..<size { freeSlots.signal() }
    }

    func work() { while runNext() {} }

    /// Runs the next request once the window has a free slot. Returns false if none is left.
    @discardableResult
    func runNext() -> Bool {
        freeSlots.wait()
        guard let index = monitor.locked({ unstarted.popFirst() }) else {
            // Lets the next worker see the end.
            freeSlots.signal()
            return false
        }
        let value = request(index)
        monitor.locked {
            results[index] = value
            if index == start { monitor.wakeOne() }
        }
        return true
    }

    /// Waits for the oldest unconsumed request to finish, and removes and returns its result.
    func first() -> Value {
        monitor.locked {
            while true {
                if let value = results.removeValue(forKey: start) { return value }
                monitor.wait()
            }
        }
    }

    func advance() {
        monitor.locked { start += 1 }
        freeSlots.signal()
    }

    func close() {
        monitor.locked { unstarted = 0..<0 }
        freeSlots.signal()
    }
}
