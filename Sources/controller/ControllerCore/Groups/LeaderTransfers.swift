import KVBase
import ShardCore

/// Tracks requested leadership transfers. The old and new leaders report in any order, so a request
/// is remembered until a leader is installed, whatever the command's outcome.
struct LeaderTransfers: Sendable {
    struct Request: Sendable {
        let group: GroupID
        let to: NodeID
        let reason: String
        let command: UInt64
        let at: Instant
        /// Whether the leader has given up the transfer. The follower may still win.
        var hasFailed = false
    }

    /// How long a request is remembered. A transfer takes half a second at most, and the rest is for late reports.
    private static let timeout = Nanoseconds.seconds(5)

    private var requests = SortedRecords<GroupID, Request>()
    private var unplannedAt = SortedRecords<GroupID, Instant>()

    /// The requested transfers that have not failed, in order of group ID.
    var pending: [Request] { requests.elements.filter { !$0.hasFailed } }

    func isPending(_ group: GroupID) -> Bool { requests[group]?.hasFailed == false }

    /// Whether the group has had neither an unplanned change of leader nor a failed transfer within `time`.
    func isSettled(_ group: GroupID, for time: Nanoseconds, now: Instant) -> Bool {
        unplannedAt[group].map { now - $0 >= time } ?? true
    }

    /// Records a transfer request. Returns the group's previous request, which it replaces, or nil if there was none.
    mutating func begin(_ request: Request) -> Request? {
        defer { requests.set(request, for: request.group) }
        return requests[request.group]
    }

    mutating func fail(_ group: GroupID, now: Instant) {
        guard isPending(group) else { return }
        requests.update(group) { $0.hasFailed = true }
        recordUnplanned(group, now: now)
    }

    mutating func end(_ group: GroupID) -> Request? { requests.remove(group) }

    mutating func recordUnplanned(_ group: GroupID, now: Instant) {
        unplannedAt.set(now, for: group)
    }

    /// Removes and returns the requests that timed out without a new leader.
    mutating func expire(now: Instant) -> [Request] {
        let expired = requests.elements.filter { now - $0.at >= Self.timeout }
        for request in expired {
            fail(request.group, now: now)
            requests.remove(request.group)
        }
        return expired
    }

    mutating func forget(_ group: GroupID) { unplannedAt.remove(group) }
}
