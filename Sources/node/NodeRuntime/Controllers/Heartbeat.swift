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
    /// `withLoad`: the newest report of the load was not sent there yet.
    /// `isFirst`: the controller has heard nothing of this node yet.
    func heartbeat(
        sequence: UInt64, shards: [ShardReport], withLoad: Bool, isFirst: Bool
    ) -> NodeHeartbeat {
        NodeHeartbeat(
            node: cluster.node, incarnation: incarnation, sequence: sequence,
            mapRevision: cluster.map.revision, loopDelay: loop.progress.takeDelayMax(),
            disks: diskReports,
            replicas: replicas.elements.map { replica in
                var report = replica.report()
                if !replica.isLed {
                    report.ranges = keepers.reports(of: replica.id, all: isFirst)
                }
                return report
            }, shards: shards,
            load: withLoad ? loadReport : nil,
            copies: replicas.elements.flatMap { $0.copyReports() } + refills.reports,
            digests: digestReports(),
            marked: cluster.levels.marked,
            silentFollowers: replicas.elements.flatMap { $0.silentFollowers(now: now) },
            datedAhead: datedAhead, backup: capture?.keeper.current.report)
    }

    /// In the order of the settings, by which replicas are placed.
    private var diskReports: [DiskReport] {
        var reports = settings.dataDirectories.map {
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

    // MARK: Load

    /// Of the groups that are led here, or have no leader, in order of their ids.
    var groupTotals: [LoadMeter.GroupTotals] {
        replicas.elements.filter { $0.isLeader && !$0.isFailed }.map {
            LoadMeter.GroupTotals(
                group: $0.group, reads: $0.admittedReads, writes: $0.admittedWrites,
                isMeasured: costs.isMeasuring && $0.isLed)
        }
    }

    /// The load of the groups that are led here.
    func measureLoad() -> LoadReport {
        let measured = vitals.take()
        var report = load.report(groupTotals, withCosts: level >= .loadReports, now: now) {
            group, shard in
            guard let replica = replicas[group], replica.isLeader,
                let owned = replica.store.state.shards[shard]
            else { return nil }
            if case .fenced = owned.phase { return nil }
            return owned
        }
        if level >= .loadReports { report.vitals = measured }
        report.transactionalTables = transactionalTables.report(now: now)
        report.blockedGroups = replicas.elements.filter { $0.answersForAll.isBlocked }.map(\.group)
        let untimed = costs.update()
        report.timings?.untimed = UInt32(clamping: untimed.cpuTime / 1_000)
        report.timings?.weight = UInt32(clamping: untimed.weight / 1_000)
        if level < .measuredLoad { report.timings = nil }
        peers.measure(now: now)
        // A long interruption also breaks the connection to the controller, and must be reported once that is back.
        if controllers.canReport {
            let links = peers.takeReports(now: now)
            if level >= .colocation { report.links = links }
        }
        return report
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
            group: group, replica: id, role: isLed ? role : .leaderless,
            state: isFailed ? .failed : fills.isReceiving ? .restoring : .active,
            term: core.term, lastTerm: core.lastPosition.term,
            lastIndex: core.lastPosition.index, commit: core.commit,
            applied: store.state.applied.index, leader: core.leader,
            isServing: isLeader && core.canPropose,
            members: isLeader && isLed ? memberReports() : [])
        if let failure, disk.failure == nil { report.failure = failure.message }
        if node.level >= .bulkTransfers { report.shortage = fills.shortage }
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
                snapshotBytes: fills.progressBytes(of: replica))
        }
    }
}
