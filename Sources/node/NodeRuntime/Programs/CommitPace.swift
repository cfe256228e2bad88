import KVBase

/// Paces a group's large commits: one step at a time, each followed by a rest as long as the step took. Without the
/// rests, a commit keeps the log and the event loops of all replicas busy, and every other write queues behind it.
struct CommitPace {
    /// The longest rest between two steps. A step that took longer has waited for something else, such as an election.
    static let restMax = Nanoseconds.milliseconds(20)

    /// The last step that is logged but not applied.
    private var pending: (entry: LogIndex, since: Instant)?
    private var isResting = false

    var allowsStep: Bool { pending == nil && !isResting }

    mutating func didLog(_ entry: LogIndex, at now: Instant) { pending = (entry, now) }

    /// Records that the log is applied through `applied`. If that completes the pending step, it begins a rest and
    /// returns its duration, after which the caller must call `endRest`. Otherwise it returns nil.
    mutating func didApply(through applied: LogIndex, at now: Instant) -> Nanoseconds? {
        guard let pending, pending.entry <= applied else { return nil }
        (self.pending, isResting) = (nil, true)
        return min(now - pending.since, Self.restMax)
    }

    mutating func endRest() { isResting = false }
}
