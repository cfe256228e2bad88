import KVBase
import ShardCore

/// Remembers, in memory only, how far a group's log is committed and how much of it each replica had, to detect
/// replicas that lose entries. Each leader report updates the positions of a majority, which suffices to keep a replica
/// that lost entries from being elected.
struct LogMemory: Sendable {
    /// The newest entry that is known to be committed.
    private(set) var committed = LogEnd(term: .none, index: .none)
    private var reminders: [LogReminder] = []

    func reminder(of replica: ReplicaID) -> LogReminder? {
        reminders.first { $0.replica == replica }
    }

    func isForgotten(in report: ReplicaReport) -> Bool {
        guard let held = reminder(of: report.replica) else { return false }
        return (report.lastTerm, report.lastIndex) < (held.term, held.index)
    }

    /// Records the committed position, and the members that have reached it. The report must be from a serving leader,
    /// whose last applied entry is of its own term.
    mutating func observe(_ leader: ReplicaReport) {
        let applied = LogEnd(term: leader.term, index: leader.applied)
        guard applied >= committed else { return }
        committed = applied
        // In a group of one, no other replica can have more entries.
        let members = leader.members.count > 1 ? leader.members : []
        reminders = members.compactMap { member in
            member.match >= applied.index
                ? LogReminder(replica: member.replica, term: applied.term, index: applied.index)
                : reminder(of: member.replica)
        }
    }

    /// Records how far a replica of a quorum table has applied its own log. The latest report always counts, even if it
    /// is lower, because the node compares its log with the remembered position before its first report, and records a
    /// rollback itself.
    mutating func hear(owner: ReplicaReport, among placements: [Placement]) {
        reminders.removeAll { known in
            known.replica == owner.replica || !placements.contains { $0.replica == known.replica }
        }
        guard placements.count > 1 else { return }
        reminders.append(
            LogReminder(replica: owner.replica, term: owner.lastTerm, index: owner.applied))
    }
}

extension ClusterRecords {
    func reminders(for node: NodeStatus) -> [LogReminder] {
        node.groups.compactMap { id in
            guard let group = groups[id], let index = group.placementIndex(node: node.record.id)
            else { return nil }
            return group.logs.reminder(of: group.record.placements[index].replica)
        }
    }

    /// The live nodes whose replica is a member of the group but lacks entries needed to lead.
    public func lackingNodes(of group: GroupStatus) -> [NodeID] {
        zip(group.record.placements, group.reports).filter { placement, report in
            nodes[placement.node]?.isLive == true && report?.role == .learner
                && report?.state == .active
        }.map(\.0.node)
    }
}
