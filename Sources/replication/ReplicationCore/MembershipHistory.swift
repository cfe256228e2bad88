import KVBase

/// The memberships in the log, by index. Invariants: it is never empty, indexes increase, and the
/// first is in effect at the log's compaction point.
@usableFromInline struct MembershipHistory: Sendable {
    private var records: [(index: LogIndex, membership: Membership)]

    init(index: LogIndex, membership: Membership) { records = [(index, membership)] }

    /// The current membership. One takes effect as soon as it is appended, committed or not.
    var current: Membership { records[records.count - 1].membership }
    var currentIndex: LogIndex { records[records.count - 1].index }

    @usableFromInline func node(of replica: ReplicaID) -> NodeID? { current.node(of: replica) }

    /// Returns the membership in effect at `index`, or the oldest known membership if `index` precedes them all.
    func membership(at index: LogIndex) -> Membership {
        (records.last { $0.index <= index } ?? records[0]).membership
    }

    /// Whether `replica` votes in the membership in force at `commit` or in any later one. Until a
    /// membership without it is committed, a replica may hold entries that the others need, so it
    /// must be able to lead (Ongaro 2014, section 4.2.2).
    func isVoter(_ replica: ReplicaID, sinceCommit commit: LogIndex) -> Bool {
        for record in records.reversed() {
            if record.membership.isVoter(replica) { return true }
            if record.index <= commit { return false }
        }
        return false
    }

    mutating func append(index: LogIndex, membership: Membership) {
        precondition(index > currentIndex)
        records.append((index, membership))
    }

    /// Drops the memberships whose log index is `first` or higher.
    mutating func truncate(from first: LogIndex) {
        while records.count > 1, currentIndex >= first { records.removeLast() }
    }

    /// Drops the memberships that a later one at or below `index` has superseded.
    mutating func compact(through index: LogIndex) {
        while records.count > 1, records[1].index <= index { records.removeFirst() }
    }

    mutating func reset(index: LogIndex, membership: Membership) {
        records = [(index, membership)]
    }
}
