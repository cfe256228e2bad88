// The interface through which a simulator replaces the operating system.

/// The clocks, randomness and threads of one simulated process. Everything runs on the simulator's thread.
public protocol VirtualHost: AnyObject {
    func nanoseconds(on clock: Host.Clock) -> UInt64
    func randomSeed() -> UInt64
    func makeWorker(name: String) -> any VirtualWorker
}

/// Stands in for the thread of a `WorkerThread`.
public protocol VirtualWorker: AnyObject, Sendable {
    /// Runs `job` as a later event, after all earlier jobs.
    func submit(_ job: @escaping WorkerThread.Job)
    /// Ends the worker. Before it returns, it runs the queued jobs if `runningQueuedJobs` is set, and otherwise drops
    /// them. Later jobs are ignored.
    func end(runningQueuedJobs: Bool)
}
