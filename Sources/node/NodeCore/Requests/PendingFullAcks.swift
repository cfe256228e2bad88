import KVBase

/// Applied writes whose responses wait until every voter has them. On timeout, the response says only that a majority
/// has the write.
public struct PendingFullAcks: Sendable {
    public struct Outcome: Sendable {
        public var waiter: Waiter
        public var found: Bool
        public var sequencer: Sequencer
        public var payload: Bytes

        public init(waiter: Waiter, found: Bool, sequencer: Sequencer, payload: Bytes) {
            self.waiter = waiter
            self.found = found
            self.sequencer = sequencer
            self.payload = payload
        }
    }

    /// How long a response is held: twice as long as a router waits by default.
    public static let patience = Nanoseconds.seconds(10)

    /// The held responses, in log order.
    private var waiting: [(index: LogIndex, since: Instant, answer: Outcome)] = []

    /// Whether a write that needs every voter was refused or timed out since all voters were last present. Repair then
    /// skips its grace period.
    public private(set) var isBlocked = false

    public init() {}

    public var isEmpty: Bool { waiting.isEmpty }

    /// Holds the response to an applied write until every voter has the log up to `index`, which is at or after the
    /// write's entry.
    public mutating func hold(_ response: Outcome, until index: LogIndex, at now: Instant) {
        waiting.append((index, now, response))
    }

    /// Removes and returns the responses that were held until `index` or earlier. Call it when every voter has the log
    /// up to `index`.
    public mutating func release(through index: LogIndex) -> [Outcome] {
        takeFirst { $0.index <= index }
    }

    public mutating func takeOverdue(at now: Instant) -> [Outcome] {
        let overdue = takeFirst { now - $0.since > Self.patience }
        if !overdue.isEmpty { isBlocked = true }
        return overdue
    }

    public mutating func recordRefusal() { isBlocked = true }

    public mutating func recordAllVotersPresent() { isBlocked = false }

    /// Releases all responses, for when replication progress can no longer be tracked here.
    public mutating func takeAll() -> [Outcome] { takeFirst { _ in true } }

    private mutating func takeFirst(
        while isDue: ((index: LogIndex, since: Instant, answer: Outcome)) -> Bool
    ) -> [Outcome] {
        let due = waiting.prefix(while: isDue).map(\.answer)
        waiting.removeFirst(due.count)
        return due
    }
}
