import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Checkpoints, measures and probes a node's disks. It moves leaderships off a disk that stalls, and stops the replicas
/// of a disk that fails.
final class DiskSupervisor {
    /// A disk gets a checkpoint when its engines hold more than this many unflushed bytes.
    private static let unflushedBytesMax: UInt64 = 64 << 20
    /// How much of its disk's log a stopped replica may retain, in case a later release can continue it.
    private static let stoppedLogBytesMax: UInt64 = 1 << 30

    private let context: NodeContext
    private let disks: [Disk]
    private let replicas: GroupReplicas
    private let controllers: ControllerLinks
    private let backup: BackupAgent

    init(
        _ context: NodeContext, disks: [Disk], replicas: GroupReplicas,
        controllers: ControllerLinks,
        backup: BackupAgent
    ) {
        (self.context, self.disks, self.replicas) = (context, disks, replicas)
        (self.controllers, self.backup) = (controllers, backup)
    }

    /// One report per data directory, in the order of the settings, whose indices identify disks in replica placements.
    /// A directory that could not be opened is reported as failed.
    var reports: [DiskReport] {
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

    /// Sets each disk's copy rate limit from this node's `copy.rate` and the cluster's. Call it when either may have
    /// changed.
    func applyCopyLimit() {
        let limit = controllers.copyLimit.combined(
            withNodeLimit: context.settings.copyBytesPerSecond)
        for disk in disks { disk.scheduler.setLimit(limit) }
    }

    /// Starts the checkpoints that are due, and paces writes. Call at every tick.
    func tick() {
        for disk in disks
        where disk.wantsCheckpoint(loggedBytesMax: context.settings.checkpointBytes) {
            checkpoint(disk)
        }
        for disk in disks { disk.paceWrites() }
    }

    /// Measures the working disks, reclaims their space, resumes their tombstone sweeps, and starts a checkpoint where
    /// too much is unflushed. Call it every second.
    func maintain(resuming tombstones: TombstoneSweep) {
        for disk in disks where disk.failure == nil {
            disk.measure()
            if !context.isStopping { disk.spills.enforceLimits(on: disk, of: replicas) }
            disk.reclaimIfDue()
            disk.trimLogIfOwed()
            disk.relieveTree()
            tombstones.resume(on: disk)
            if let warning = disk.log.takeWarning() { context.log.warning(warning) }
            if disk.engineFigures.unflushedBytes > Self.unflushedBytesMax { checkpoint(disk) }
        }
    }

    func checkpoint(_ disk: Disk) {
        disk.checkpoint(
            replicas.on(disk).filter { !$0.isFailed },
            backedUp: backup.capture?.uploader.neededLog(at: context.now),
            retainedBytesMax: context.limits.diskRetainedBytesMax)
        guard disk.failure == nil, disk.log.bytesSinceOldestNeeded > Self.stoppedLogBytesMax
        else { return }
        for replica in replicas.on(disk) where replica.isFailed {
            guard
                disk.log.releaseAll(
                    group: replica.group, committed: replica.raft.committedElsewhere)
            else { continue }
            context.log.warning(
                "discarding the log of a stopped replica to free disk space: other replicas have it",
                [LogField("group", replica.group), LogField("path", disk.path)])
        }
    }

    func didFail(_ disk: Disk) {
        guard let error = disk.failure else { return }
        context.log.error(
            "disk failed: its replicas stop until the node is restarted",
            [LogField("path", disk.path), LogField("reason", error.message)], event: .diskFailed)
        // Damage that a scrub found in the log has a counter of its own.
        let isInLog = if case .damaged(_, inLog: true) = disk.scrub.outcome { true } else { false }
        if error.fault == .damaged, !isInLog { context.metrics.engineChecksumFailures.increment() }
        for replica in replicas.on(disk) {
            replica.end(
                DatabaseError(
                    .unavailable, "the disk of group \(replica.group) failed: \(error.message)"))
        }
        context.reportSoon()
    }

    /// Measures the latency of every working disk. Call at every tick.
    func probe() {
        for disk in disks where disk.failure == nil {
            let wasSlow = disk.probes.isSlow
            let now = EventLoop.runningNow()
            do throws(DatabaseError) {
                try disk.probes.measure(disk.log, now: now) { (turn) throws(DatabaseError) in
                    try probeTarget(on: disk, turn: turn)
                }
            } catch {
                disk.report(error)
                continue
            }
            if disk.probes.isSlow != wasSlow {
                context.log.warning(
                    wasSlow ? "disk latency is back to normal" : "disk is slow",
                    [
                        LogField("path", disk.path),
                        LogField("log_ms", disk.probes.logDelay.count / 1_000_000),
                        LogField("engine_ms", disk.probes.engineDelay.count / 1_000_000),
                    ])
                context.reportSoon()
            }
            if disk.probes.logDelay >= DiskProbes.handOverAfter { fence(disk) }
        }
    }

    /// Moves leaderships off a disk whose log write has stalled, where the other voters can form a majority.
    private func fence(_ disk: Disk) {
        guard let startedAt = disk.log.writeLatency.startedAt else { return }
        let age = EventLoop.runningNow() - startedAt
        let grace = controllers.isRegistered ? DiskProbes.controllerGrace : .zero
        guard age >= DiskProbes.handOverAfter + grace else { return }
        for replica in replicas.on(disk) where replica.isLeader && replica.raft.othersCanLead {
            if age >= DiskProbes.stepDownAfter + grace {
                context.log.error(
                    "giving up leadership: the disk is unresponsive",
                    [
                        LogField("group", replica.group), LogField("path", disk.path),
                        LogField("log_ms", age.count / 1_000_000),
                    ])
                replica.step(.stepDown)
            } else if let target = replica.bestSuccessor(at: context.now) {
                replica.step(.transferLeadership(to: target))
            }
        }
    }

    /// Returns a view of an engine and a random range of a replica's records in it. Reading the same block each time would
    /// only measure the cache.
    private func probeTarget(
        on disk: Disk, turn: Int
    ) throws(DatabaseError) -> (any EngineSnapshot, KeyRange) {
        let hosted = replicas.on(disk).filter { !$0.isFailed }
        // A disk that was emptied because it was slow must be able to recover.
        guard !hosted.isEmpty else { return (try disk.engine(.lsm).snapshot(), .all) }
        let replica = hosted[turn % hosted.count]
        let store = replica.store
        let shards = store.state.shards.elements
        var range = StorageLayout.range(store.id)
        let index = shards.isEmpty ? 0 : Int(context.random.below(UInt64(shards.count)))
        if let owned = shards.dropFirst(index).first {
            range = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
            let deeper = range.start + [UInt8(truncatingIfNeeded: context.random.next())]
            if range.contains(deeper) { range.start = deeper }
        }
        return (try store.engine.snapshot(), range)
    }
}
