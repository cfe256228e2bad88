// Groups leader changes for the log. When a node fails, all its groups change leader within a
// second, which makes one entry.

import KVBase

/// The previous leader of a group.
struct FormerLeader: Sendable {
    /// The former leader's node, or `.none` if this controller does not know it.
    var node: NodeID
    /// The start of `LeaderChange.gap`: when the former leader was last heard from or, failing that, when this controller
    /// noticed the change.
    var since: Instant
    /// Why the former leader lost the leadership, or empty for a normal transfer.
    var reason: String
    /// Whether the controller or an operator asked the leader to hand over.
    var isPlanned = false
}

struct LeaderChange: Hashable, Sendable {
    var group: GroupID
    /// The former leader's node, or `.none` if this controller does not know it.
    var from: NodeID
    var to: NodeID
    var reason: String
    /// An upper bound on how long the group was unavailable.
    var gap: Nanoseconds
    var isPlanned = false
    /// When the change was recorded. `LeaderChanges.record` sets it.
    var at = Instant.origin
}

struct LeaderChanges: Sendable {
    /// Leader changes are logged once no further change has arrived for this long, so that related changes share an
    /// entry.
    private static let quiet = Nanoseconds.seconds(1)
    private static let patience = Nanoseconds.seconds(5)

    /// The changes that are not logged yet.
    private var changes: [LeaderChange] = []
    private var firstAt = Instant.origin
    private var lastAt = Instant.origin
    private var throttle = LogThrottle(longest: .seconds(30))

    /// Queues a group's leader change for logging. A repeated change in the same group may be merged into the queued
    /// one.
    mutating func record(_ change: LeaderChange, now: Instant) {
        if changes.isEmpty { firstAt = now }
        lastAt = now
        // Successive failures are merged into one change, but a planned transfer is merged only with a change of the
        // same reason.
        if let known = changes.lastIndex(where: { $0.group == change.group }),
            changes[known].reason == change.reason
                || !(changes[known].isPlanned || changes[known].reason.isEmpty || change.isPlanned)
        {
            changes[known].to = change.to
            changes[known].gap = max(changes[known].gap, change.gap)
        } else {
            changes.append(change)
            changes[changes.count - 1].at = now
        }
    }

    /// Removes and returns the queued leader changes, as one list per log entry, grouped by former leader, reason and
    /// time. Returns none while related changes may still arrive or logging is throttled.
    mutating func takeSettled(now: Instant) -> [[LeaderChange]] {
        guard !changes.isEmpty, throttle.allows(now),
            now - lastAt >= Self.quiet || now - firstAt >= Self.patience
        else { return [] }
        var lists: [[LeaderChange]] = []
        for change in changes {
            let index = lists.firstIndex { list in
                list[0].from == change.from && list[0].reason == change.reason
                    && (list[0].to == list[0].from) == (change.to == change.from)
                    && change.at - list[0].at < Self.patience
                    && !list.contains { $0.group == change.group }
            }
            if let index { lists[index].append(change) } else { lists.append([change]) }
        }
        changes.removeAll()
        throttle.recordEntry(now)
        return lists
    }
}
