// Whether a session runs commands, what it waits for, and how far it has closed.

import KVBase

struct SessionLifecycle {
    enum Mode {
        /// The only mode in which new commands run.
        case open
        /// Waits for free slots, or for the client to read its replies.
        case congested
        /// Waits until all earlier commands are answered.
        case waitingForEarlier
        /// The deferred command waits for a new table, a confirmed map, the type of its key, or a place in a
        /// `ProgramWindow`.
        case waitingForTable
        /// A command runs alone on the connection. It is also kept as the deferred command if it may have to start
        /// over.
        case working
        /// Closes after the outstanding replies.
        case closing
    }

    private(set) var mode = Mode.open
    /// Whether the session has stopped reading, and closes once all fully received commands are answered.
    private(set) var isDraining = false
    /// Whether the transport has reported that the connection is closed.
    private(set) var isClosed = false
    /// Whether the session is in the router's list of those to flush at the end of the turn.
    private(set) var isFlushScheduled = false
    private var isResumeScheduled = false
    /// Whether the router has closed the connection. `isClosed` follows when the transport reports that.
    private(set) var isDisconnected = false
    /// Whether the unflushed replies include a reply to a data command.
    private var hasServed = false
    private var flushedAt: Instant

    init(now: Instant) { flushedAt = now }

    var wantsInput: Bool { mode == .open && !isDraining }

    func idleTime(now: Instant) -> Nanoseconds { now - flushedAt }

    mutating func enter(_ mode: Mode) {
        invariant(mode != .congested || self.mode == .open, "congestion must not end another wait")
        self.mode = mode
    }

    mutating func drain() { isDraining = true }
    mutating func disconnect() { (mode, isDisconnected) = (.closing, true) }

    mutating func didClose() {
        precondition(!isClosed, "the client number may belong to another session by now")
        (mode, isClosed) = (.closing, true)
    }

    // MARK: The end of the turn

    /// Marks the session as due to resume at the end of the turn. Returns true if the caller must add it to the
    /// router's list of sessions to resume; false if it is listed already or closed.
    mutating func scheduleResume() -> Bool {
        guard !isResumeScheduled, !isClosed else { return false }
        isResumeScheduled = true
        return true
    }

    /// Clears the scheduled resumption. Returns false if the connection is closed, so that no buffered command may run.
    mutating func beginResume() -> Bool {
        invariant(isResumeScheduled)
        isResumeScheduled = false
        return !isClosed && !isDisconnected
    }

    mutating func didServe() { hasServed = true }

    /// Marks the session as due to flush at the end of the turn. Returns true if the caller must add it to the router's
    /// list of sessions to flush; false if it is listed already.
    mutating func scheduleFlush() -> Bool {
        defer { isFlushScheduled = true }
        return !isFlushScheduled
    }

    /// Clears the scheduled flush, and returns whether a data command was answered since the last one. `isPartial`
    /// means that the last reply continues in the next turn.
    mutating func beginFlush(isPartial: Bool, now: Instant) -> Bool {
        invariant(isFlushScheduled)
        defer { (isFlushScheduled, hasServed, flushedAt) = (false, isPartial, now) }
        return hasServed
    }
}
