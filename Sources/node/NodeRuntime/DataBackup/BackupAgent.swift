// The node's part in the backup of the data (docs/internals/data-backup.md).

import BackupCore
import DataBackup
import KVBase
import NodeCore
import ObjectStore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import Threads
import WireProtocol

/// Captures the changes that a node applies, and uploads them and base pages for the groups assigned to it.
final class BackupAgent {
    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private let disks: [Disk]
    private let changes: EngineChanges
    private let memoryBytes: UInt64
    /// The collector of applied changes for the backup. It is nil without a backup destination, and until the format
    /// version allows data backups.
    private(set) var capture: ChangeCapture?
    /// The copier of the base backup's pages. The first call of `copyPages` after `capture` exists creates it.
    private(set) var pages: PageCopies?
    private var watermarks: [GroupID: WatermarkSchedule] = [:]

    init(
        _ context: NodeContext, replicas: any ReplicaLookup, disks: [Disk], changes: EngineChanges,
        memoryBytes: UInt64
    ) {
        (self.context, self.replicas, self.disks) = (context, replicas, disks)
        (self.changes, self.memoryBytes) = (changes, memoryBytes)
    }

    /// Starts to capture changes, if there is a backup destination and the node has been admitted, which tells it
    /// its cluster. Without a destination, deletes the spool that an earlier process left.
    func open() {
        guard capture == nil, let disk = disks.first else { return }
        guard let destination = context.settings.dataBackup else {
            return disk.worker.submit { [path = disk.path] in ChangeSpool.clear(path) }
        }
        guard context.cluster.node != .none else { return }
        do throws(DatabaseError) {
            let uploader = try ChangeUploader(
                destination.archive(of: context.cluster.identity.cluster),
                spool: ChangeSpool(
                    in: disk.path, on: disk.volume, bytesMax: context.settings.backupSpoolBytes),
                memoryBytes: memoryBytes, metrics: context.metrics, log: context.log,
                now: context.now,
                ledger: PageLedger(changedBytesMin: context.limits.backupChangedBytesMin))
            capture = ChangeCapture(uploader, changes, context.loop, completions: context.jobs)
            for disk in disks { disk.checkpointGate = capture?.checkpointGate }
            for replica in replicas.all {
                uploader.beginFirstCapture(replica.backedUpGroup, at: replica.store.state.applied)
            }
        } catch {
            context.log.warning("cannot start the data backup", [LogField("reason", error.message)])
        }
    }

    /// Passes the changes that were applied before this process started to the uploader. The replicas in `found` must
    /// not have applied anything since.
    func recover(_ found: [(replica: any HostedReplica, source: SpanSource)]) {
        guard let uploader = capture?.uploader else { return }
        var recovered: [ChangeUploader.Recovered] = []
        for disk in disks {
            for engine in disk.allEngines {
                let sources = found.filter { $0.replica.store.engine === engine }.map(\.source)
                guard !sources.isEmpty, let view = try? engine.snapshot() else { continue }
                recovered += sources.map { ChangeUploader.Recovered(source: $0, view: view) }
            }
        }
        uploader.recover(recovered)
    }

    /// Logs watermarks and reports the upload's progress to the other replicas. Call every second.
    func reportProgress() {
        guard let capture else { return }
        markLogs(capture)
        sendProgress(capture.uploader.current.progress)
    }

    /// Continues the base backup. Call every second.
    func copyPages() {
        guard let uploader = capture?.uploader else { return }
        if pages == nil {
            do throws(DatabaseError) {
                pages = try PageCopies(context, replicas: replicas, uploader)
            } catch {
                context.log.warning(
                    "cannot start the base backup", [LogField("reason", error.message)])
            }
        }
        pages?.advance()
    }

    func didRemove(_ replica: any HostedReplica) {
        watermarks[replica.group] = nil
        capture?.forget(replica.backedUpGroup)
    }

    /// Shuts the backup down: spools the changes that are not uploaded yet, and aborts requests to the destination, so
    /// that no thread waits for one. Call it after the loop has ended.
    func close() {
        capture?.tick()
        capture?.uploader.close()
        capture?.checkpointGate.close()
        context.settings.dataBackup?.store.abort()
        pages?.close()
    }

    /// Logs a watermark, an empty entry, in each idle group led here that is due for one, because a backup is complete
    /// only up to each group's newest entry.
    private func markLogs(_ capture: ChangeCapture) {
        let isFullMinute = capture.isFullMinute(context.versionTime)
        for replica in replicas.all where replica.core.canPropose && !replica.isFailed {
            let last = replica.core.lastPosition.index
            let isDue = watermarks[replica.group, default: WatermarkSchedule()].isDue(
                last: last, isFullMinute: isFullMinute)
            if isDue { replica.logMark(nil) }
        }
    }

    /// Tells the other replicas of each group up to which log position its changes are uploaded, so that they can
    /// release those changes.
    private func sendProgress(_ progress: [BackupProgress]) {
        var byNode: [NodeID: [BackupProgress]] = [:]
        for one in progress {
            guard let replica = replicas.replica(of: one.group) else { continue }
            for member in replica.core.membership.all where member.node != context.cluster.node {
                byNode[member.node, default: []].append(one)
            }
        }
        for (node, progress) in byNode.sorted(by: { $0.key < $1.key }) {
            context.peers.send(.backupProgress, to: node) { writer in
                for one in progress { one.encode(into: &writer) }
            }
        }
    }
}

extension ReplicaLookup {
    /// Returns this node's replica whose `backedUpGroup` is `group`, or nil if there is none.
    func replica(backedUpAs group: GroupID) -> (any HostedReplica)? {
        group.isStream ? all.first { $0.backedUpGroup == group } : replica(of: group)
    }
}

extension HostedReplica {
    /// The log's ID in the backup: `group` for a Raft group, or the replica's stream ID for a quorum table.
    var backedUpGroup: GroupID { store.backedUpGroup }
}

extension ReplicaStore {
    var backedUpGroup: GroupID { ranges == nil ? group : GroupID(streamOf: replica) }

    /// The store's shards as the backup identifies them. For a quorum replica, the table ID and key ranges are
    /// translated to those of its backup stream.
    var backedUpShards: SortedRecords<ShardID, OwnedShard> {
        guard ranges != nil else { return state.shards }
        var shards = SortedRecords<ShardID, OwnedShard>()
        for var owned in state.shards.elements {
            owned.shard.range = StreamKey.range(owned.shard.table, owned.shard.range)
            owned.shard.table = TableID(streamOf: replica)
            shards.set(owned, for: owned.shard.id)
        }
        return shards
    }
}
