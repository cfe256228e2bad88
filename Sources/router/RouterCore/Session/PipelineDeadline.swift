import KVBase

/// The deadline that all commands of one socket read share, so that each does not wait a whole timeout during an
/// outage.
struct PipelineDeadline {
    /// The latest time at which the buffered commands can have arrived.
    private(set) var arrivedAt: Instant
    /// The time of the last read.
    private(set) var readAt: Instant
    /// A command of the last read got no response from a controller. Other connections may have had one since.
    private(set) var hasControllerTimedOut = false
    private var wasReadFull = false
    /// The start of the time in which commands may be restarted. Unlike `arrivedAt`, it advances while a client streams
    /// commands that succeed.
    private var retriesBeganAt: Instant
    private var haveRetriesExpired = false

    init(now: Instant) { (arrivedAt, readAt, retriesBeganAt) = (now, now, now) }

    /// Records a socket read. `isFull` means that the read filled its buffer, so the bytes of the next read have
    /// arrived already.
    mutating func didRead(isFull: Bool, now: Instant) {
        if !wasReadFull { (arrivedAt, haveRetriesExpired) = (now, false) }
        if !haveRetriesExpired { retriesBeganAt = now }
        (readAt, wasReadFull, hasControllerTimedOut) = (now, isFull, false)
    }

    /// Records that a command has succeeded, so that the commands of the next read may be restarted again.
    mutating func commandDidSucceed() { haveRetriesExpired = false }

    /// Whether a command may still be restarted. A refusal extends to later reads of commands that have already
    /// arrived, until a command succeeds.
    mutating func admitsRetry(within timeout: Nanoseconds, now: Instant) -> Bool {
        haveRetriesExpired = now - retriesBeganAt >= timeout
        return !haveRetriesExpired
    }

    mutating func controllerDidTimeOut() { hasControllerTimedOut = true }

    func hasPassed(_ timeout: Nanoseconds, since outage: Instant, now: Instant) -> Bool {
        now - max(arrivedAt, outage) >= timeout
    }
}
