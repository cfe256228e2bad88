import Daemon
import EventLoop
import KVBase
import LSMEngine
import Metrics
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import Synchronization
import TelemetryCore
import Trust

/// Summarizes the state of a node's parts in heartbeats and telemetry for the controllers, and in the `NodeStatus` that
/// metrics and debug pages show.
final class NodeReporter {
    /// A random number that distinguishes this process from earlier processes of the same node.
    let incarnation: UInt64
    private let services: ReplicaServices
    private let quorum: QuorumService
    private let loadReporter: LoadReporter
    private let keyring: Keyring
    private let telemetry: TelemetryReporter
    private let status: NodeStatus
    private let lostDisks: [LostDisk]
    private var usage: UsageReporter
    /// As of the last load report.
    private var datedAhead: [DatedAhead] = []
    private var context: NodeContext { services.context }
    private var disks: [Disk] { services.intake.disks }

    init(
        _ services: ReplicaServices, quorum: QuorumService, loadReporter: LoadReporter,
        keyring: Keyring,
        telemetry: TelemetryReporter, status: NodeStatus, lostDisks: [LostDisk],
        usage: UsageReporter,
        incarnation: UInt64
    ) {
        (self.services, self.quorum, self.loadReporter) = (services, quorum, loadReporter)
        (self.keyring, self.telemetry, self.status) = (keyring, telemetry, status)
        (self.lostDisks, self.usage, self.incarnation) = (lostDisks, usage, incarnation)
    }

    /// Builds the next heartbeat for one controller, and records it in `sent`.
    func heartbeat(_ sent: inout SentHeartbeats, _ scope: HeartbeatScope, shards: [ShardReport])
        -> NodeHeartbeat
    {
        let (now, previous) = (context.now, sent)
        let isBrief = scope == .awake && now - previous.completeAt < Self.completeInterval
        let known = isBrief ? previous.time ?? .origin : .origin
        sent = SentHeartbeats(
            sequence: previous.sequence + 1, loadNumber: loadReporter.number, time: now,
            completeAt: known == .origin ? now : previous.completeAt)
        let hasLoad = previous.loadNumber == loadReporter.number
        let listed = services.replicas.awake(since: known)
        if !hasLoad { datedAhead = findDatedAhead() }
        var heartbeat = NodeHeartbeat(
            node: context.cluster.node, incarnation: incarnation, sequence: sent.sequence,
            mapRevision: context.cluster.map.revision,
            loopDelay: context.loop.progress.takeDelayMax(),
            disks: services.diskSupervisor.reports,
            replicas: listed.map { replica in
                var report = replica.report()
                if !replica.isRaftGroup {
                    report.ranges = quorum.antiEntropy.reports(
                        of: replica.id, all: previous.time == nil)
                }
                return report
            }, shards: shards, load: hasLoad ? nil : loadReporter.latest,
            copies: listed.flatMap { $0.importer.reports(services.archiveReads) }
                + quorum.restores.reports,
            digests: services.maintenance.digests.reports(),
            marked: context.cluster.formatVersions.marked,
            silentFollowers: listed.flatMap { $0.raft.silentFollowers(now: now) },
            datedAhead: datedAhead, backup: services.backup.capture?.report)
        heartbeat.omitsSleeping = listed.count < services.replicas.elements.count
        return heartbeat
    }

    /// Returns the groups led here whose sequencer time is further in the future than clocks may differ, the furthest first.
    private func findDatedAhead() -> [DatedAhead] {
        let present = Instant(nanoseconds: context.versionTime)
        let ahead = services.replicas.elements.filter(\.isLeader).compactMap {
            replica -> DatedAhead? in
            let time = Instant(nanoseconds: replica.writes.clock.floor.time) - present
            return time > ClusterClock.tolerance
                ? DatedAhead(group: replica.group, time: time) : nil
        }
        return Array(ahead.sorted { $0.time > $1.time }.prefix(Self.datedAheadMax))
    }

    private static let datedAheadMax = 16
    /// The time between heartbeats that report sleeping replicas too. Their reports do not change, so this only bounds
    /// how long the controller can miss one. It is below the default of `repair.after`.
    private static let completeInterval = Nanoseconds.seconds(5)

    func reportTelemetry(isLast: Bool = false) {
        var report = TelemetryReport()
        report.isStopping = isLast
        report.fileSystems = fileSystems
        report.followers = laggingFollowers
        report.abortedCommands = services.intake.costs.aborts.report(now: context.now)
        var totals = context.metrics.requestTotals
        totals.copiedBytes = disks.reduce(0) { $0 &+ $1.scheduler.copiedBytes }
        telemetry.add(report, totals: totals, slowest: context.times.takeSlowest())
        // Only a known member sends telemetry, because standby controllers cannot check membership.
        if context.cluster.node != .none, services.controllers.refusal == nil {
            services.controllers.sendTelemetry()
        }
    }

    /// The space usage of each healthy disk's file system. Empty until the cluster map has this node's address.
    private var fileSystems: [FileSystemUsage] {
        guard let address = context.cluster.map.nodes[context.cluster.node]?.rpcAddress else {
            return []
        }
        return disks.filter { $0.failure == nil }.map {
            FileSystemUsage(
                nodeAddress: address, device: $0.size.fileSystem, freeBytes: $0.size.freeBytes,
                totalBytes: $0.size.totalBytes)
        }
    }

    private var laggingFollowers: [FollowerLag] {
        var lags: [NodeID: UInt64] = [:]
        for replica in services.replicas.elements where replica.isLeader && replica.isRaftGroup {
            let commit = replica.core.commit
            // A follower's position is unknown until it has responded to this leader.
            for follower in replica.core.progress
            where follower.match != .none && follower.match < commit {
                let node = follower.member.node
                lags[node] = max(lags[node] ?? 0, commit.rawValue - follower.match.rawValue)
            }
        }
        return lags.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.compactMap { node, entries in
            context.cluster.map.nodes[node].map { FollowerLag(node: $0.name, entries: entries) }
        }
    }

    func publishStatus() {
        var snapshot = NodeStatus.Snapshot()
        snapshot.isAdmitted = context.cluster.node != .none
        snapshot.refusal = services.controllers.refusal
        if keyring.isReady {
            snapshot.renewalProblem = keyring.problem
        } else {
            snapshot.admissionProblem = keyring.problem ?? "contacting a controller"
        }
        snapshot.isSpare = context.cluster.map.nodes[context.cluster.node]?.isSpare ?? false
        snapshot.time = EventLoop.runningNow()
        snapshot.replicas.reserveCapacity(services.replicas.elements.count)
        for replica in services.replicas.elements {
            let status = replica.status
            snapshot.replicas.append(status)
            snapshot.requestsInFlight += status.writesWaiting + status.readsWaiting
            snapshot.proposalsPending += replica.writes.requests.loggedCount
            if replica.isFailed {
                snapshot.failed += 1
                continue
            }
            switch replica.core.role {
            case _ where !replica.isRaftGroup: snapshot.owners += 1
            case .leader: snapshot.leaders += 1
            case .learner: snapshot.learners += 1
            case .follower, .preCandidate, .candidate: snapshot.followers += 1
            }
            if replica.core.leader == .none { snapshot.leaderless += 1 }
            let committed = replica.core.commit.rawValue
            let applied = replica.store.state.applied.index.rawValue
            snapshot.applyLag = max(snapshot.applyLag, committed - min(committed, applied))
            let last = replica.core.lastPosition.index.rawValue
            for follower in replica.core.progress {
                let match = follower.match.rawValue
                snapshot.replicationLag = max(snapshot.replicationLag, last - min(last, match))
            }
            snapshot.snapshotsInFlight += replica.snapshots.sendingCount
            if replica.snapshots.isReceiving { snapshot.snapshotsInFlight += 1 }
            snapshot.retainedBytes += replica.core.retainedBytes
        }
        snapshot.disks = disks.map { disk in
            NodeStatus.DiskStatus(
                index: disk.index, path: disk.path, isFailed: disk.failure != nil,
                isSlow: disk.probes.isSlow,
                isFull: disk.state == .full,
                logDelay: disk.probes.logDelay, engineDelay: disk.probes.engineDelay,
                fileSystem: disk.size.fileSystem, totalBytes: disk.size.totalBytes,
                freeBytes: disk.size.freeBytes, dataBytes: disk.size.dataBytes,
                inodes: disk.inodes, log: disk.log.statistics,
                engines: disk.engineFigures, scrub: disk.scrub)
        }
        snapshot.lostDisks = lostDisks.map(\.path)
        snapshot.peers = context.peers.statuses
        snapshot.controllersConnected = services.controllers.connectedCount
        snapshot.controllers = services.controllers.statuses
        (snapshot.node, snapshot.nodes) = (context.cluster.node, context.cluster.nodes)
        snapshot.routers = services.intake.sessions.count
        snapshot.readCounts = LSMReadCounts.ofThisThread()
        for disk in disks { disk.addReads(to: &snapshot.readCounts) }
        let failures = context.transport.checksumFailures
        context.metrics.networkChecksumFailures.increment(
            by: failures - min(failures, context.metrics.networkChecksumFailures.value))
        snapshot.backup = services.backup.capture?.report
        snapshot.load = loadReporter.latest
        snapshot.groups = NodeStatus.busiest(loadReporter.groupTotals, by: loadReporter.latest)
        snapshot.keysSkipped = services.intake.costs.load.keysSkipped
        let untimed = services.intake.costs.countedTime
        usage.advance(
            to: context.now, busy: context.loop.busyNanoseconds, untimed: untimed,
            &services.intake.costs.tableLoads,
            &services.intake.costs.commandCosts)
        snapshot.tables = usage.report
        snapshot.tables.keySizes = services.maintenance.keySizes.report
        // A node does not know whether routers hide names with `metrics.names`, so it exports ids.
        snapshot.tableTimes = CPUSeries(services.intake.costs.tableLoads.counters()) { table in
            context.cluster.map.tables[table].map { _ in "\(table.rawValue)" }
        }
        snapshot.commandTimes = CPUSeries(services.intake.costs.commandCosts.counters()) { $0 }
        status.publish(snapshot)
    }
}

extension GroupReplica {
    fileprivate func report() -> ReplicaReport {
        let role: ReplicaReport.Role =
            switch core.role {
            case .follower: .follower
            case .preCandidate, .candidate: .candidate
            case .leader: .leader
            case .learner: .learner
            }
        var report = ReplicaReport(
            group: group, replica: id, role: isRaftGroup ? role : .leaderless,
            state: isFailed
                ? .failed
                : snapshots.isReceiving || handovers.awaitsSnapshot ? .restoring : .active,
            term: core.term, lastTerm: core.lastPosition.term,
            lastIndex: core.lastPosition.index, commit: core.commit,
            applied: store.state.applied.index, leader: core.leader,
            isServing: isLeader && core.canPropose,
            members: isLeader && isRaftGroup ? memberReports() : [])
        if let failure = raft.failure, disk.failure == nil { report.failure = failure.message }
        report.hasDiverged = raft.hasDiverged && context.formatVersion >= .witnesses
        report.shortage = snapshots.shortage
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
