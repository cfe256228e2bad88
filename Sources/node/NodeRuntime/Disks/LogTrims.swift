/// Tracks requests to trim the log. A checkpoint serves only the requests that were made before it began.
struct LogTrims {
    private struct Requests {
        var exist = false
        var areAwaited = false
    }

    private var waiting = Requests()
    private var running = Requests()
    /// Whether a checkpoint has served a request, and no segment has been deleted since. The log may lack room for the
    /// next segment, or entries may be released only once they are spilled.
    private(set) var isOwed = false

    var needsCheckpoint: Bool { waiting.exist }

    /// Whether someone waits to see how much space a trim frees.
    var isAwaited: Bool { waiting.areAwaited || running.areAwaited }

    mutating func request(isAwaited: Bool) {
        waiting = Requests(exist: true, areAwaited: waiting.areAwaited || isAwaited)
    }

    mutating func beginCheckpoint() { (running, waiting) = (waiting, Requests()) }

    mutating func endCheckpoint() { (isOwed, running) = (isOwed || running.exist, Requests()) }

    mutating func didFreeSegments() { isOwed = false }
}
