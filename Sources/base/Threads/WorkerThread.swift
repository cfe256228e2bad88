// A thread for what may block: checkpoints, snapshots, system calls, requests that wait for others.

import Glibc
import KVBase
import Synchronization

/// Runs jobs one after the other on a thread of its own. A job hands on its result itself.
public final class WorkerThread: Sendable {
    public typealias Job = @Sendable () -> Void

    private struct State {
        var jobs: [Job] = []
        var isEnding = false
    }

    /// About a third of the CPU share of a normal thread: clients come first, and the work still advances on a busy machine.
    private static let backgroundNiceness: Int32 = 5

    private let state = Mutex(State())
    private let wakeUp = Semaphore()
    private let thread: Mutex<NamedThread?>
    /// Replaces the thread in a simulation.
    private let virtual: (any VirtualWorker)?

    /// Throws if no thread can be created. `isBackground` lowers the thread's CPU priority.
    public init(name: String, isBackground: Bool = false) throws(DatabaseError) {
        thread = Mutex(nil)
        virtual = Host.virtual?.makeWorker(name: name)
        guard virtual == nil else { return }
        let started = try NamedThread(name: name) { [self] in
            // On Linux this affects the calling thread only. If a sandbox forbids it, the priority stays as it is.
            if isBackground { _ = nice(WorkerThread.backgroundNiceness) }
            work()
        }
        thread.withLock { $0 = started }
    }

    /// Does `job` after those before it; not at all once the worker ends. The owners queue at most a few
    /// jobs of a kind at a time, which bounds the queue.
    public func submit(_ job: @escaping Job) {
        if let virtual { return virtual.submit(job) }
        state.withLock { state in
            if !state.isEnding { state.jobs.append(job) }
        }
        wakeUp.signal()
    }

    /// Finishes what is queued and ends the thread. Does nothing when it has ended.
    public func finish() { end(runningQueuedJobs: true) }

    /// As `finish`, but only the job under way is finished.
    public func close() { end(runningQueuedJobs: false) }

    private func end(runningQueuedJobs: Bool) {
        if let virtual { return virtual.end(runningQueuedJobs: runningQueuedJobs) }
        state.withLock { state in
            state.isEnding = true
            if !runningQueuedJobs { state.jobs.removeAll() }
        }
        wakeUp.signal()
        let ending = thread.withLock { thread in
            defer { thread = nil }
            return thread
        }
        ending?.join()
    }

    private func work() {
        while true {
            wakeUp.wait()
            let (job, isEnding) = state.withLock { state in
                (state.jobs.isEmpty ? nil : state.jobs.removeFirst(), state.isEnding)
            }
            if let job { job() } else if isEnding { return }
        }
    }
}
