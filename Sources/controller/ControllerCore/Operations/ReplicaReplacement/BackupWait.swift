import KVBase
import ShardCore

/// Delays the final swap of a replica replacement while only the old replica has changes that the data backup lacks.
///
/// A replica that begins with a snapshot has only the changes after it. Removing the last replica that has the earlier
/// changes would leave a gap in the backup. The wait ends once the backup has reached the snapshot of another replica.
struct BackupWait: Sendable {
    enum Verdict {
        case proceed
        /// The swap must wait. The text gives the reason, for the operation's note.
        case wait(String)
        /// The swap proceeds at the cost of a gap, which this text reports.
        case giveUp(String)
    }

    /// How long a backup that does not catch up may delay a replacement.
    static let patience = Nanoseconds.seconds(300)

    private var since: Instant?
    /// The first index that the new replica matched after its snapshot. Its log has all later entries.
    private var firstMatch: LogIndex?

    /// Records the leader's report on the new replica.
    mutating func observe(_ learner: MemberReport) {
        let hasLog = learner.snapshotBytes == nil && learner.match != .none
        // A new leader may have discarded the entries that the replica matched first.
        firstMatch = hasLog ? min(firstMatch ?? learner.match, learner.match) : nil
    }

    /// Decides whether the new replica may replace the old one now, or must wait for the data backup. Call this once
    /// the new replica has caught up.
    mutating func review(
        _ record: OperationRecord, in cluster: some ReplacementCluster, now: Instant
    ) -> Verdict {
        guard isNeeded(by: record, in: cluster),
            let backup = Self.uploaderReport(for: record, in: cluster)
        else { return .proceed }
        var waited = now - (since ?? now)
        since = since ?? now
        // An outage counts from its start, so that a drain does not wait again for each group.
        if !backup.problem.isEmpty,
            let upload = backup.assignments.first(where: { $0.group == record.group })
        {
            waited = max(waited, upload.lag)
        }
        let changes =
            "changes of group \(record.group) that only \(cluster.name(record.old.node)) has"
        let cause = backup.problem.isEmpty ? "" : ": \(backup.problem)"
        guard waited < Self.patience else {
            return .giveUp(
                "the data backup may have a gap, because it did not store \(changes) within "
                    + "\(Self.patience.count / 1_000_000_000) s\(cause)")
        }
        let left = (Self.patience.count - waited.count) / 1_000_000_000
        return .wait("waits up to \(left) s for the data backup to store \(changes)\(cause)")
    }

    /// Returns the backup report of the node that uploads the group's changes, or else of the old replica's node.
    private static func uploaderReport(for record: OperationRecord, in cluster: some ClusterState)
        -> BackupReport?
    {
        let placements = cluster.groups[record.group]?.record.placements ?? []
        let uploader = placements.compactMap { cluster.nodes[$0.node]?.backup }
            .first { $0.assignments.contains { $0.group == record.group } }
        return uploader ?? cluster.nodes[record.old.node]?.backup
    }

    /// Whether the swap would lose changes that the backup lacks, and may wait for that reason.
    private func isNeeded(by record: OperationRecord, in cluster: some ReplacementCluster) -> Bool {
        guard record.kind == .replaceReplica, record.step == .catchingUp, !record.isRepair,
            cluster.nodes[record.new.node]?.backup != nil,
            let group = cluster.groups[record.group], group.record.isRaftGroup,
            !Self.needsRepair(group, in: cluster)
        else { return false }
        let new = cluster.groups.joiningReplicas[record.new.replica]
        let members = Array(zip(group.record.placements, group.reports)) + [(record.new, new)]
        let behind = membersBehindNewReplica(of: record, in: cluster)
        let holders = members.filter {
            !behind.contains($0.0.replica) && Self.hasAllChanges($0.1, on: $0.0.node, in: cluster)
        }
        return holders.map(\.0.replica) == [record.old.replica]
    }

    /// The remaining members that have not reached `firstMatch`. The old replica's log may be the only one with the
    /// entries that they need next, so after the swap they would skip those with a snapshot.
    private func membersBehindNewReplica(of record: OperationRecord, in cluster: some ClusterState)
        -> [ReplicaID]
    {
        let members = cluster.leaderView(of: record)?.report.members ?? []
        return members.filter { $0.match < firstMatch ?? .none && $0.replica != record.old.replica }
            .map(\.replica)
    }

    /// Whether the operation waits for nothing but the backup. Unlike `isNeeded`, it is false during the copy.
    func delays(_ record: OperationRecord, in cluster: some ReplacementCluster) -> Bool {
        Self.hasLog(cluster.groups.joiningReplicas[record.new.replica])
            && isNeeded(by: record, in: cluster)
    }

    /// Whether `operation` is a replacement that waits for nothing but the backup.
    static func delays(_ operation: OperationStatus, in cluster: some ReplacementCluster) -> Bool {
        (operation.machine as? ReplicaReplacement)?.backupWait.delays(operation.record, in: cluster)
            ?? false
    }

    /// A group has one operation at a time, so its repair would have to wait too.
    private static func needsRepair(_ group: GroupStatus, in cluster: some ReplacementCluster)
        -> Bool
    {
        group.lacking > 0 || cluster.pendingRepairs.contains { $0.group == group.record.id }
            || group.record.placements.contains { cluster.nodes[$0.node]?.health == .down }
            || group.reports.contains { $0?.state == .failed }
    }

    /// Whether the replica has all changes that the data backup still lacks. It is false until the replica has a log,
    /// because its node cannot report missing changes before the snapshot is installed.
    private static func hasAllChanges(
        _ report: ReplicaReport?, on node: NodeID, in cluster: some ClusterState
    ) -> Bool {
        guard let report, hasLog(report), let backup = cluster.nodes[node]?.backup else {
            return false
        }
        return !backup.lacking.contains(report.group)
    }

    private static func hasLog(_ report: ReplicaReport?) -> Bool {
        report.map { $0.state == .active && $0.applied != .none } ?? false
    }
}
