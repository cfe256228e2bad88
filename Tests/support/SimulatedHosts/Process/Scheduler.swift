// When the events of one incarnation of a process run.

import KVBase
import Threads

/// Holds events back while the process is paused or busy, and then runs them as one turn of its loop.
/// It owns their closures, so that a crash frees them at once.
final class Scheduler {
    enum Thread {
        case loop
        case background
    }

    final class Work {
        fileprivate let thread: Thread
        fileprivate var body: (() -> Void)?
        /// Its position in `pending`, while it has a body.
        fileprivate var slot = 0

        fileprivate init(thread: Thread) { self.thread = thread }
    }

    /// One turn in `busyOdds` is followed by a delay up to `busyMax`, so that the next has several events.
    private static let busyOdds: UInt64 = 8
    private static let busyMax = Nanoseconds.microseconds(500)

    let process: SimulatedProcess
    var endTurn: (() -> Void)?
    var isPaused = false { didSet { if !isPaused { runLater() } } }
    private(set) var isAlive = true
    private(set) var isOnLoop = false
    private var pending: [Work] = []
    private var ready: [Work] = []
    private var busyUntil = Instant.origin
    private var needsTurn = false
    private var isRunScheduled = false
    /// Nesting of `enter`.
    private var depth = 0
    private var cleanUp: (() -> Void)?

    init(process: SimulatedProcess) { self.process = process }

    /// Keeps `body` until it is taken or the process ends.
    func hold(on thread: Thread, _ body: @escaping () -> Void) -> Work {
        let work = Work(thread: thread)
        guard isAlive else { return work }
        work.body = body
        work.slot = pending.count
        pending.append(work)
        return work
    }

    /// Cancels `work` and returns its body, unless it has run or was dropped.
    @discardableResult
    func take(_ work: Work) -> (() -> Void)? {
        guard isAlive, let body = work.body else { return nil }
        work.body = nil
        let last = pending.removeLast()
        if last !== work {
            last.slot = work.slot
            pending[work.slot] = last
        }
        return body
    }

    @discardableResult
    func schedule(after delay: Nanoseconds, on thread: Thread, _ body: @escaping () -> Void) -> Work
    {
        let work = hold(on: thread, body)
        guard isAlive else { return work }
        process.world.schedule(at: process.clock.trueTime + delay) { [self] in
            guard work.body != nil else { return }
            ready.append(work)
            run()
        }
        return work
    }

    /// Runs `body` on the loop within the current event of the world, unless the process is paused or busy.
    func interrupt(_ body: @escaping () -> Void) {
        precondition(depth == 0)
        ready.append(hold(on: .loop, body))
        run()
    }

    func requestTurn() {
        needsTurn = true
        if !isOnLoop { runLater() }
    }

    func enter<Value, Failure: Error>(_ body: () throws(Failure) -> Value) throws(Failure) -> Value
    {
        try Host.run(on: process) { () throws(Failure) in
            depth += 1
            defer {
                depth -= 1
                if depth == 0, !isAlive { release() }
            }
            return try body()
        }
    }

    /// Nothing runs any more. `cleanUp` follows as soon as no code of the process is on the stack.
    func kill(then cleanUp: @escaping () -> Void) {
        guard isAlive else { return }
        isAlive = false
        self.cleanUp = cleanUp
        enter {}
    }

    private func release() {
        guard let cleanUp = cleanUp.take() else { return }
        // Jobs may hold views of a real engine, which must be released before `cleanUp` closes it.
        for work in exchange(&pending, with: []) { work.body = nil }
        cleanUp()
        ready = []
        endTurn = nil
    }

    private func runLater() {
        guard isAlive, !isRunScheduled else { return }
        isRunScheduled = true
        process.world.schedule(at: busyUntil) { [self] in
            isRunScheduled = false
            run()
        }
    }

    private func run() {
        guard isAlive, !isPaused else { return }
        guard busyUntil <= process.world.now else { return runLater() }
        enter {
            for work in ready {
                guard let body = take(work) else { continue }
                isOnLoop = work.thread == .loop
                needsTurn = needsTurn || isOnLoop
                body()
            }
            ready.removeAll(keepingCapacity: true)
            if needsTurn, isAlive { finishTurn() }
            isOnLoop = false
        }
    }

    private func finishTurn() {
        (needsTurn, isOnLoop) = (false, true)
        endTurn?()
        busyUntil = process.clock.trueTime
        if process.turnDelayMax > .zero {
            busyUntil = busyUntil + process.random.duration(upTo: process.turnDelayMax)
        } else if process.random.chance(1, in: Self.busyOdds) {
            busyUntil = busyUntil + process.random.duration(upTo: Self.busyMax)
        }
        if needsTurn { runLater() }
    }
}
