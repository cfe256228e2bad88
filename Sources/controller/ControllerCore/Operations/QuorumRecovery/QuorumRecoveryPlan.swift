import KVBase
import ShardCore

/// The planned effect of an unsafe quorum recovery.
public struct QuorumRecoveryPlan: Sendable {
    public struct Replica: Sendable {
        public var member: Placement
        public var isLeft: Bool
        /// Whether the replica runs but does not stand for election, because it missed its promotion or lost
        /// the end of its log. It does not count towards a majority, but may still have the longest log.
        public var isLacking: Bool
        /// The last reported end of its log, or nil if this controller has had no report.
        public var lastIndex: LogIndex?
        var lastTerm = Term.none

        var end: LogEnd { LogEnd(term: lastTerm, index: lastIndex ?? .none) }

        /// Whether the log of `left` ends before the log of `right`. Among equal logs, the lowest replica ID sorts
        /// last.
        static func isShorter(_ left: Replica, _ right: Replica) -> Bool {
            (left.end, right.member.replica) < (right.end, left.member.replica)
        }
    }

    public var group: GroupID
    public var replicas: [Replica]
    /// This replica leads the group after the recovery, and the other survivors follow it.
    public var chosen: Placement
    /// The log is known to have been committed up to this index.
    var committed: LogIndex

    /// The log of the chosen replica ends at this index.
    public var lastIndex: LogIndex {
        replicas.first { $0.member == chosen }?.lastIndex ?? LogIndex.none
    }

    /// The number of log entries that are known to exist beyond the chosen replica's log, and that the recovery loses.
    public var lostEntries: UInt64 {
        let ends = replicas.filter { !$0.isLeft }.compactMap(\.lastIndex)
        return ends.reduce(max(committed, lastIndex), max).rawValue - lastIndex.rawValue
    }
}

extension QuorumRecoveryPlan {
    /// Plans the recovery of the group from its replica on the node named `wanted`, or else from the survivor with the
    /// longest log. Throws if the recovery is unnecessary or impossible.
    init(for group: GroupStatus, from wanted: String?, in cluster: some QuorumRecoveryCluster)
        throws(DatabaseError)
    {
        let id = group.record.id
        guard group.record.state == .active else {
            throw DatabaseError(
                .refused, "group \(id) is still being created: there is nothing to recover")
        }
        let survivors = SurvivingReplicas(of: group, in: cluster)
        let replicas = survivors.replicas
        let left = replicas.filter(\.isLeft)
        guard !group.hasLeader, !survivors.areMajority else {
            throw DatabaseError(.refused, survivors.majorityText)
        }
        if let node = survivors.awaitedNode {
            throw DatabaseError(
                .unavailable,
                "\(cluster.name(node)) may come back online, so unsafe recovery may be "
                    + "unnecessary: retry once it is reported as up or down"
            )
        }
        if let unheard = survivors.unheardLeader {
            throw DatabaseError(.refused, unheard.explanation)
        }
        if left.isEmpty, let node = survivors.snapshotReceiver {
            throw DatabaseError(
                .unavailable,
                "\(cluster.name(node)) is aborting an incomplete snapshot transfer: retry in 10 s")
        }
        let usable = left + replicas.filter { $0.isLacking && $0.lastIndex != LogIndex.none }
        var chosen = usable.max(by: Replica.isShorter)
        if let wanted {
            let node = try cluster.nodes.find(wanted).record.id
            chosen = usable.first { $0.member.node == node }
        }
        guard let chosen else {
            let names = (usable.isEmpty ? replicas : usable).compactMap {
                cluster.nodes[$0.member.node]?.startTarget
            }
            throw DatabaseError(
                .refused,
                usable.isEmpty
                    ? "no replica of group \(id) is left: start one of "
                        + "\(names.joined(separator: ", ")); if all are permanently lost, drop "
                        + "the tables that it holds: kvctl shard list"
                    : "\(wanted ?? "") has no surviving replica of group \(id); "
                        + "\(names.joined(separator: ", ")) \(names.count == 1 ? "does" : "do")")
        }
        self.init(
            group: id, replicas: replicas, chosen: chosen.member,
            committed: group.logs.committed.index)
    }
}
