/// Tracks requests to trim the log. A checkpoint serves only the requests that were made before it began.
struct LogTrims {
    private struct Requests {
        var exist = false
        var areAwaited = false
    }

    private var waiting = Requests()
    private var running = Requests()

    var needsCheckpoint: Bool { waiting.exist }

    /// Whether someone waits to see how much space a trim frees.
    var isAwaited: Bool { waiting.areAwaited || running.areAwaited }

    mutating func request(isAwaited: Bool) {
        waiting = Requests(exist: true, areAwaited: waiting.areAwaited || isAwaited)
    }

    mutating func beginCheckpoint() { (running, waiting) = (waiting, Requests()) }

    /// Ends the running checkpoint, and returns whether a trim was requested before it began, so that the log must be
    /// trimmed now.
    mutating func endCheckpoint() -> Bool {
        defer { running = Requests() }
        return running.exist
    }
}
