// A thread for what may block: checkpoints, snapshots, system calls, requests that wait for others.

import Glibc
import KVBase
import Synchronization

/// Runs jobs in order on a dedicated thread. Jobs return nothing, so each must pass its result to whoever needs it.
public final class WorkerThread: Sendable {
    public typealias Job = @Sendable () -> Void

    private struct State {
        var jobs: [Job] = []
        var isEnding = false
    }

    /// The nice value of background workers. It gives about a third of the CPU share of a normal
    /// thread: clients come first, and the work still advances on a busy machine.
    private static let backgroundNiceness: Int32 = 5

    private let state = Mutex(State())
    private let wakeUp = Semaphore()
    private let thread: Mutex<NamedThread?>
    /// In a simulation, the simulated worker that runs the jobs instead of a real thread; otherwise nil.
    private let virtual: (any VirtualWorker)?

    /// Starts the thread, or throws if none can be created. With `makePacer`, which is called on the thread, it is a
    /// background worker, and has a lower CPU priority.
    public init(name: String, makePacer: (@Sendable () -> any WorkerPacer)? = nil)
        throws(DatabaseError)
    {
        thread = Mutex(nil)
        virtual = Host.virtual?.makeWorker(name: name)
        guard virtual == nil else { return }
        let started = try NamedThread(name: name) { [self] in
            guard let makePacer else { return work() }
            // On Linux this affects the calling thread only. If a sandbox forbids it, the priority stays as it is.
            _ = nice(WorkerThread.backgroundNiceness)
            WorkerThread.run(pacedBy: makePacer()) { work() }
        }
        thread.withLock { $0 = started }
    }

    /// Queues `job`, or drops it if the worker is ending. The queue has no limit, so callers queue at most a few jobs
    /// of a kind at a time.
    public func submit(_ job: @escaping Job) {
        if let virtual { return virtual.submit(job) }
        state.withLock { state in
            if !state.isEnding { state.jobs.append(job) }
        }
        wakeUp.signal()
    }

    /// Runs the queued jobs, and waits for the thread to end. Later calls do nothing.
    public func finish() { end(runningQueuedJobs: true) }

    /// Drops the queued jobs, and waits for the thread to end after its current job.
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
            Self.pacer?.resume()
            let (hasRun, isEnding) = runNextJob()
            if isEnding {
                if !hasRun { return }
            } else {
                Self.pacer?.pace(at: .end)
            }
        }
    }

    /// What the job has captured, such as an engine view, is released before this returns, and so before the thread
    /// rests.
    private func runNextJob() -> (hasRun: Bool, isEnding: Bool) {
        let (job, isEnding) = state.withLock { state in
            (state.jobs.isEmpty ? nil : state.jobs.removeFirst(), state.isEnding)
        }
        job?()
        return (job != nil, isEnding)
    }
}
