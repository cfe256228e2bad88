// The threads that evaluate programs, as their budgets see them: the event loop and the workers.

import KVBase
import LeaderCommands
import Synchronization
import Threads

/// The time that each reading of the clock adds in a simulation, whose clock stands still during an evaluation.
private let simulatedStep = Nanoseconds.microseconds(10)

/// The `ProgramThread` of programs that run on the event loop. It measures elapsed time, not CPU time, because a wait
/// for the disk or for a processor holds up the loop as much as work does. The measurement decides only where a program
/// runs, never whether it succeeds.
final class LoopThread: ProgramThread {
    private let isSimulated = Host.virtual != nil
    private var simulatedTime = Nanoseconds.zero

    var isCancelled: Bool { false }
    var isKilled: Bool { false }

    func extendShare() -> Bool { false }

    func readTime() -> Nanoseconds {
        guard isSimulated else { return Instant.monotonic - .origin }
        simulatedTime = simulatedTime + simulatedStep
        return simulatedTime
    }
}

/// One evaluation on a worker thread, with an interpreter of its own. It measures the thread's CPU time.
///
/// `@unchecked`: other threads use only `cancel` and `kill`, and `takeOutcome` once `evaluate` has returned.
final class WorkerEvaluation: ProgramThread, @unchecked Sendable {
    typealias Outcome = (attempt: Result<ProgramAttempt, DatabaseError>, cpuTime: Nanoseconds)

    /// Reading the CPU clock takes a system call, so a reading is reused for this long.
    private static let readingInterval = Nanoseconds.microseconds(500)

    private let program: Program
    private let threadClock: @Sendable () -> Nanoseconds
    private let enlarge: @Sendable () -> Bool
    private let engine = LuaEngine()
    private let isSimulated = Host.virtual != nil
    private let cancelled = Atomic(false)
    private let killed = Atomic(false)
    private var view: ShardView?
    private var outcome: Outcome?
    private var cpuTime = Nanoseconds.zero
    private var nextReading = Instant.origin

    /// Prepares the evaluation of `program`. `enlarge` asks for the full memory limit, and returns whether it is
    /// granted. `makeView` must return a view that refers to nothing which the event loop changes.
    init(
        _ program: Program, threadClock: @escaping @Sendable () -> Nanoseconds,
        enlarge: @escaping @Sendable () -> Bool,
        makeView: (any ProgramThread) throws(DatabaseError) -> ShardView
    ) throws(DatabaseError) {
        (self.program, self.threadClock, self.enlarge) = (program, threadClock, enlarge)
        view = try makeView(self)
    }

    var isCancelled: Bool { cancelled.load(ordering: .relaxed) }
    var isKilled: Bool { killed.load(ordering: .relaxed) }

    func extendShare() -> Bool { enlarge() }

    func readTime() -> Nanoseconds {
        if isSimulated {
            cpuTime = cpuTime + simulatedStep
        } else if Instant.monotonic >= nextReading {
            if !isCancelled, !isKilled { WorkerThread.pacer?.pace(at: .step) }
            (cpuTime, nextReading) = (threadClock(), .monotonic + Self.readingInterval)
        }
        return cpuTime
    }

    func evaluate() {
        guard let view = view.take() else { return }
        let start = threadClock()
        let attempt = Result { () throws(DatabaseError) in
            var attempt = try view.evaluate(program, scripts: engine)
            // The copy of the replies in the summary needs this memory.
            engine.freeMemory()
            attempt.summary = attempt.output.flatMap {
                ProgramSummary($0, sentBytes: program.byteCount, replyID: view.replyID)
            }
            if view.logsReplies, let id = view.replyID, let pieces = attempt.summary?.replyPieces {
                attempt.output?.effects.insert(
                    contentsOf: LoggedReplyPiece.effects(for: pieces, of: id), at: 0)
            }
            return attempt
        }
        engine.freeMemory()
        outcome = (attempt, threadClock() - start)
    }

    func cancel() {
        cancelled.store(true, ordering: .relaxed)
        engine.interrupt()
    }

    /// Makes the running script, or the next one, fail.
    func kill() {
        killed.store(true, ordering: .relaxed)
        engine.interrupt()
    }

    func takeOutcome() -> Outcome? { outcome.take() }

    /// Releases the engine's view. Precondition: `evaluate` is not running, and will not be called.
    func close() { view = nil }
}
