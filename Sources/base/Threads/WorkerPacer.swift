// The hook through which background workers are held to a budget.

/// Where in its job a background worker offers to rest.
public enum PacePoint: Sendable {
    case step
    /// The worker holds a lock that others may wait for, so it rests only briefly, and owes the remainder.
    case stepUnderLock
    /// The end of a job, which is charged however short it was.
    case end
}

/// Accounts for the time of one background worker, and makes it rest. All calls are made on the worker's thread.
public protocol WorkerPacer: AnyObject {
    /// Restarts the accounting, because the time since the last call was spent waiting for work.
    func resume()
    /// Charges the time since the last call, and sleeps until the budget allows more.
    func pace(at point: PacePoint)
}

extension WorkerThread {
    private static let pacers = ThreadLocal<any WorkerPacer>()

    /// The pacer of the calling thread, or nil unless it is a background worker. A long job calls `pace` every few
    /// milliseconds.
    public static var pacer: (any WorkerPacer)? { pacers.current }

    static func run(pacedBy pacer: any WorkerPacer, _ body: () -> Void) {
        pacers.bind(pacer, during: body)
    }
}
