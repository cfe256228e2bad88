// What controllers hear of this node with each heartbeat.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import Threads

extension NodeServer {
    /// `loadNumber` is that of the last load report that the controller has, and is updated.
    /// `isFirst`: the controller has heard nothing of this node yet.
    func heartbeat(
        sequence: UInt64, shards: [ShardReport], loadNumber: inout UInt64, isFirst: Bool
    ) -> NodeHeartbeat {
        let hasLoad = exchange(&loadNumber, with: loadReporter.number) == loadReporter.number
        return NodeHeartbeat(
            node: context.cluster.node, incarnation: incarnation, sequence: sequence,
            mapRevision: context.cluster.map.revision, loopDelay: loop.progress.takeDelayMax(),
            disks: diskSupervisor.reports,
            replicas: replicas.elements.map { replica in
                var report = replica.report()
                if !replica.isRaftGroup {
                    report.ranges = quorum.antiEntropy.reports(of: replica.id, all: isFirst)
                }
                return report
            }, shards: shards, load: hasLoad ? nil : loadReporter.latest,
            copies: replicas.elements.flatMap { $0.importer.reports(archiveReads) }
                + quorum.restores.reports,
            digests: maintenance.digests.reports(), marked: context.cluster.formatVersions.marked,
            silentFollowers: replicas.elements.flatMap { $0.raft.silentFollowers(now: now) },
            datedAhead: datedAhead, backup: backup.capture?.uploader.current.report)
    }
}

extension GroupReplica {
    func report() -> ReplicaReport {
        let role: ReplicaReport.Role =
            switch core.role {
            case .follower: .follower
            case .preCandidate, .candidate: .candidate
            case .leader: .leader
            case .learner: .learner
            }
        var report = ReplicaReport(
            group: group, replica: id, role: isRaftGroup ? role : .leaderless,
            state: isFailed ? .failed : snapshots.isReceiving ? .restoring : .active,
            term: core.term, lastTerm: core.lastPosition.term,
            lastIndex: core.lastPosition.index, commit: core.commit,
            applied: store.state.applied.index, leader: core.leader,
            isServing: isLeader && core.canPropose,
            members: isLeader && isRaftGroup ? memberReports() : [])
        if let failure = raft.failure, disk.failure == nil { report.failure = failure.message }
        if context.formatVersion >= .bulkTransfers { report.shortage = snapshots.shortage }
        return report
    }

    private func memberReports() -> [MemberReport] {
        let membership = store.state.membership
        let progress = core.progress
        return membership.all.map { member in
            let replica = member.replica
            let role: MemberReport.Role =
                membership.voters.contains(member)
                ? .voter : membership.outgoing.contains(member) ? .outgoing : .learner
            let match =
                replica == id
                ? core.lastPosition.index
                : progress.first { $0.member.replica == replica }?.match ?? .none
            return MemberReport(
                replica: replica, role: role, match: match,
                snapshotBytes: snapshots.progressBytes(of: replica))
        }
    }
}
