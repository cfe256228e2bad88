import KVBase

/// Decides how long a replacement waits for the new replica's node to come back, and when the new replica has caught
/// up.
struct NewReplicaWatch: Sendable {
    /// The minimum wait for the new replica's node if no other node could take the replica. It is long enough for a
    /// reboot.
    private static let lastResortPatience = Nanoseconds.seconds(60)
    static let patienceMax = Nanoseconds.seconds(86_400)
    private static let goalAgeMax = Nanoseconds.seconds(2)

    /// The node's current outage. It ends when the copy advances, not when the node returns, so
    /// that a node that keeps crashing runs out of time.
    private var absence: (since: Instant, copyTime: Nanoseconds, copiedBytes: UInt64)?
    private var goal: (index: LogIndex, at: Instant)?

    /// Returns how much longer to wait for the new replica's node, which is down, or nil to give up. The wait is as
    /// long as the copy has taken, which at most doubles the time lost, and at least a minute if no other node could
    /// take over.
    mutating func patience(
        copiedBytes: UInt64, copyTime: Nanoseconds, hasAlternative: Bool, now: Instant
    ) -> Nanoseconds? {
        if absence?.copiedBytes != copiedBytes { absence = nil }
        let known =
            absence ?? (
                since: now, copyTime: min(copyTime, Self.patienceMax), copiedBytes: copiedBytes
            )
        absence = known
        let end =
            known.since + max(known.copyTime, hasAlternative ? .zero : Self.lastResortPatience)
        return now < end ? end - now : nil
    }

    /// Whether the new replica, whose log ends at `match`, has all the entries that its leader had up to 2 seconds ago.
    /// A small lag in entries is not enough: each entry may stand for a slice of a moved shard that the replica still
    /// has to pull.
    mutating func keepsUp(match: LogIndex, leaderLast: LogIndex, now: Instant) -> Bool {
        if let goal, now - goal.at <= Self.goalAgeMax {
            return match >= min(goal.index, leaderLast)
        }
        goal = (leaderLast, now)
        return match >= leaderLast
    }
}
