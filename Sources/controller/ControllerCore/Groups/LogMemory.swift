import KVBase
import ShardCore

/// Remembers, in memory only, how far a group's log is committed.
struct LogMemory: Sendable {
    /// The newest entry that is known to be committed.
    private(set) var committed = LogEnd(term: .none, index: .none)

    func isAhead(of report: ReplicaReport) -> Bool {
        LogEnd(term: report.lastTerm, index: report.lastIndex) < committed
    }

    /// The report must be from a serving leader, whose last applied entry is of its own term.
    mutating func observe(_ leader: ReplicaReport) {
        committed = max(committed, LogEnd(term: leader.term, index: leader.applied))
    }
}

extension ClusterRecords {
    /// The live nodes whose replica is a member of the group but lacks entries needed to lead.
    public func lackingNodes(of group: GroupStatus) -> [NodeID] {
        zip(group.record.placements, group.reports).filter { placement, report in
            nodes[placement.node]?.isLive == true && report?.role == .learner
                && report?.state == .active
        }.map(\.0.node)
    }
}
