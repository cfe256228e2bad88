import KVBase

/// The deadline that all commands of one socket read share, so that each does not wait a whole timeout during an
/// outage.
struct PipelineDeadline {
    /// The latest time at which the buffered commands can have arrived.
    private(set) var arrivedAt: Instant
    /// A command of the last read got no response from a controller. Other connections may have had one since.
    private(set) var hasControllerTimedOut = false
    private var wasReadFull = false

    init(now: Instant) { arrivedAt = now }

    /// Records a read. `isFull` means that it filled its buffer, so the bytes of the next one have arrived already.
    mutating func didRead(isFull: Bool, now: Instant) {
        if !wasReadFull { arrivedAt = now }
        wasReadFull = isFull
        hasControllerTimedOut = false
    }

    mutating func controllerDidTimeOut() { hasControllerTimedOut = true }

    func hasPassed(_ timeout: Nanoseconds, since outage: Instant, now: Instant) -> Bool {
        now - max(arrivedAt, outage) >= timeout
    }
}
