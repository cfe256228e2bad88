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
            disks: diskReports,
            replicas: replicas.elements.map { replica in
                var report = replica.report()
                if !replica.isRaftGroup {
                    report.ranges = quorum.antiEntropy.reports(of: replica.id, all: isFirst)
                }
                return report
            }, shards: shards, load: hasLoad ? nil : loadReporter.latest,
            copies: replicas.elements.flatMap { $0.copyReports() } + quorum.restores.reports,
            digests: maintenance.digests.reports(), marked: context.cluster.formatVersions.marked,
            silentFollowers: replicas.elements.flatMap { $0.silentFollowers(now: now) },
            datedAhead: datedAhead, backup: backup.capture?.uploader.current.report)
    }

    /// In the order of the settings, by which replicas are placed.
    private var diskReports: [DiskReport] {
        var reports = context.settings.dataDirectories.map {
            DiskReport(path: $0, state: .failed, totalBytes: 0, freeBytes: 0, dataBytes: 0)
        }
        for disk in disks {
            reports[disk.index] = DiskReport(
                path: disk.path, state: disk.state, fileSystem: disk.size.fileSystem,
                totalBytes: disk.size.totalBytes, freeBytes: disk.size.freeBytes,
                dataBytes: disk.size.dataBytes, logDelay: disk.probes.logDelay,
                engineDelay: disk.probes.engineDelay)
        }
        return reports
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
        if let failure, disk.failure == nil { report.failure = failure.message }
        if context.formatVersion >= .bulkTransfers { report.shortage = snapshots.shortage }
        return report
    }

    /// Leaders hear from each follower 20 times a second, whether there is anything to write or not.
    private static let silenceMin = Nanoseconds.seconds(1)

    /// Those that have not answered this leader lately.
    func silentFollowers(now: Instant) -> [ReplicaID] {
        guard isLeader else { return [] }
        return core.progress.filter { follower in
            follower.acknowledgedAt.map { now - $0 > Self.silenceMin } ?? true
        }.map(\.member.replica)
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
