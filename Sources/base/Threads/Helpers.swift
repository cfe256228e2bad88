// Helper threads that share a thread's work if they start in time.

import KVBase

/// A pool of helper threads. They start on first use and then stay, since waking a thread is
/// cheaper than starting one.
///
/// `@unchecked`: one thread at a time calls it.
public final class Helpers: @unchecked Sendable {
    public let countMax: Int
    /// The number of processors available to the helper threads and the thread that gives them work.
    public let processors: Int
    private let name: String
    private let offers = Offers()
    private var threads: [NamedThread] = []

    /// Creates a pool whose threads are named `name-1`, `name-2` and so on.
    public init(name: String, countMax: Int, processors: Int) {
        self.name = name
        self.processors = processors
        self.countMax = countMax
    }

    deinit {
        offers.close()
        for thread in threads { thread.join() }
    }

    /// Queues `work` to be run by up to `count` helper threads, once each, and returns at once. Possibly no helper runs
    /// it in time, so the caller must be able to do all the work itself.
    public func offer(to count: Int, _ work: @escaping @Sendable () -> Void) {
        guard Host.virtual == nil else {
            // A simulation has a single thread.
            for _ in 0..<min(count, countMax) { work() }
            return
        }
        while threads.count < min(count, countMax),
            let thread = try? NamedThread(
                name: "\(name)-\(threads.count + 1)", { [offers] in offers.serve() })
        {
            threads.append(thread)
        }
        offers.add(work, copies: min(count, threads.count))
    }

    /// Calls `work` for each index in `0..<parts`, on the calling thread and up to `count` helper threads. Returns when
    /// all parts are done; the result is how long the caller waited for helpers after finishing its own share.
    public func share(parts: Int, with count: Int, _ work: (Int) -> Void) -> Nanoseconds {
        guard count > 0, parts > 0 else {
            for part in 0..<parts { work(part) }
            return .zero
        }
        return withoutActuallyEscaping(work) { work in
            withUnsafePointer(to: work) { work in
                let shared = SharedParts(count: parts, work)
                offer(to: count) { shared.runAll() }
                shared.runAll()
                return shared.wait()
            }
        }
    }

    /// Discards the offered work that no helper thread has started, and waits until the helpers have finished the rest.
    public func withdrawAll() { offers.withdrawAll() }
}

/// The queue of work that is offered to helper threads.
///
/// `@unchecked`: the monitor guards all mutable state.
private final class Offers: @unchecked Sendable {
    /// The most work items that may be queued for helper threads; further ones are dropped. It is reached only if
    /// helpers hang.
    private static let countMax = 1_024

    private let monitor = Monitor()
    private let lastEnded = Semaphore()
    /// The work that no helper thread has started yet, oldest first. Work offered to several helpers appears once for
    /// each.
    private var waiting: [@Sendable () -> Void] = []
    private var working = 0
    private var isAwaited = false
    private var isClosed = false

    func add(_ work: @escaping @Sendable () -> Void, copies: Int) {
        monitor.locked {
            waiting += repeatElement(work, count: min(copies, Self.countMax - waiting.count))
        }
        for _ in 0..<copies { monitor.wakeOne() }
    }

    func withdrawAll() {
        let waits = monitor.locked {
            waiting = []
            isAwaited = working > 0
            return isAwaited
        }
        if waits { lastEnded.wait() }
    }

    func close() {
        monitor.locked { isClosed = true }
        monitor.wakeAll()
    }

    func serve() {
        while let work = nextOffer() {
            work()
            let isLast = monitor.locked {
                working -= 1
                return working == 0 && exchange(&isAwaited, with: false)
            }
            if isLast { lastEnded.signal() }
        }
    }

    private func nextOffer() -> (@Sendable () -> Void)? {
        monitor.locked {
            while waiting.isEmpty, !isClosed { monitor.wait() }
            guard !isClosed else { return nil }
            working += 1
            return waiting.removeFirst()
        }
    }
}
