import KVBase

/// Paces a group's large commits: one step at a time, each followed by a rest as long as the step took. Without the
/// rests, a commit keeps the log and the event loops of all replicas busy, and every other write queues behind it.
struct CommitPace {
    /// A step that took longer has waited for something else, such as an election.
    static let restMax = Nanoseconds.milliseconds(20)

    /// The last step that is logged but not applied.
    private var pending: (entry: LogIndex, since: Instant)?
    private var isResting = false

    var allowsStep: Bool { pending == nil && !isResting }

    mutating func didLog(_ entry: LogIndex, at now: Instant) { pending = (entry, now) }

    /// Returns the duration of a rest if one begins now. Call `endRest` after it.
    mutating func didApply(through applied: LogIndex, at now: Instant) -> Nanoseconds? {
        guard let pending, pending.entry <= applied else { return nil }
        (self.pending, isResting) = (nil, true)
        return min(now - pending.since, Self.restMax)
    }

    mutating func endRest() { isResting = false }
}
