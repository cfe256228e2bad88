// A worker thread as a series of events.

import KVBase
import Threads

/// `@unchecked`: a simulation has one thread.
final class SimulatedWorker: VirtualWorker, @unchecked Sendable {
    private static let delayMin = Nanoseconds.microseconds(10)
    /// Polling lets a stall be cut short.
    private static let stallPollInterval = Nanoseconds.milliseconds(10)

    private let name: String
    private let scheduler: Scheduler
    private var jobs: [Scheduler.Work] = []
    private var hasEnded = false

    init(name: String, scheduler: Scheduler) {
        self.name = name
        self.scheduler = scheduler
    }

    func submit(_ job: @escaping WorkerThread.Job) {
        guard !hasEnded, scheduler.isAlive else { return }
        jobs.append(scheduler.hold(on: .background, job))
        if jobs.count == 1 { scheduleNext() }
    }

    func end(runningQueuedJobs: Bool) {
        hasEnded = true
        for job in exchange(&jobs, with: []) {
            let body = scheduler.take(job)
            if runningQueuedJobs { body?() }
        }
    }

    private func scheduleNext(after delay: Nanoseconds = delayMin) {
        let process = scheduler.process
        let delay = delay + process.random.duration(upTo: process.workerDelayMax)
        scheduler.schedule(after: delay, on: .background) { [self] in
            guard !jobs.isEmpty else { return }
            if process.isStalled(worker: name) {
                return scheduleNext(after: Self.stallPollInterval)
            }
            let job = jobs.removeFirst()
            if !jobs.isEmpty { scheduleNext() }
            scheduler.take(job)?()
        }
    }
}
