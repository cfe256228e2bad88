// The node's part in the backup of the data (docs/internals/data-backup.md).

import BackupCore
import DataBackup
import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import Threads
import WireProtocol

extension NodeServer {
    /// Notes from now on what is applied here, if there is a place for it and the cluster's level has backups.
    func openCapture() {
        guard capture == nil, level >= .dataBackup, let disk = disks.first else { return }
        guard let place = settings.dataBackup else {
            return disk.worker.submit { [path = disk.path] in ChangeSpool.clear(path) }
        }
        do throws(DatabaseError) {
            let keeper = try ChangeUploader(
                place.archive(of: cluster.identity.cluster),
                spool: ChangeSpool(
                    in: disk.path, on: disk.volume, bytesMax: settings.backupSpoolBytes),
                memoryBytes: memoryBytes, metrics: metrics, log: log, now: now,
                ledger: PageLedger(changedBytesMin: limits.backupChangedBytesMin))
            capture = ChangeCapture(keeper, changes, loop, completions: surveys)
            for disk in disks { disk.checkpointGate = capture?.checkpointGate }
            for replica in replicas.elements {
                keeper.beginFirstCapture(replica.backedUpGroup, at: replica.store.state.applied)
            }
        } catch {
            log.warning("cannot start the data backup", [LogField("reason", error.message)])
        }
    }

    /// Hands over what the logs tell of the time before the start. `found`: all replicas here, none of which has applied
    /// anything since.
    func recoverChanges(_ found: [(replica: GroupReplica, source: SpanSource)]) {
        guard let keeper = capture?.keeper else { return }
        var recovered: [ChangeUploader.Recovered] = []
        for disk in disks {
            for engine in disk.allEngines {
                let sources = found.filter { $0.replica.store.engine === engine }.map(\.source)
                guard !sources.isEmpty, let view = try? engine.snapshot() else { continue }
                recovered += sources.map { ChangeUploader.Recovered(source: $0, view: view) }
            }
        }
        keeper.recover(recovered)
    }

    /// Called every second.
    func backUp() {
        if let capture {
            markLogs(capture)
            tellProgress(capture.keeper.current.progress)
        }
        copyPages()
    }

    /// What is stored is complete up to the newest mark: groups that nobody writes to need some too.
    private func markLogs(_ capture: ChangeCapture) {
        let isFullMinute = capture.isFullMinute(versionTime)
        for replica in replicas.elements where replica.core.canPropose && !replica.isFailed {
            let last = replica.core.lastPosition.index
            if replica.markPace.isDue(last: last, isFullMinute: isFullMinute) { replica.logMark() }
        }
    }

    /// Other replicas need to hold nothing of what is stored.
    private func tellProgress(_ progress: [BackupProgress]) {
        var told: [NodeID: [BackupProgress]] = [:]
        for one in progress {
            guard let replica = replicas[one.group] else { continue }
            for member in replica.core.membership.all where member.node != cluster.node {
                told[member.node, default: []].append(one)
            }
        }
        for (node, progress) in told.sorted(by: { $0.key < $1.key }) {
            peers.send(.backupProgress, to: node) { writer in
                for one in progress { one.encode(into: &writer) }
            }
        }
    }
}

extension NodeServer {
    /// The replica here whose log the backup knows as that of `group`.
    func replica(backedUpAs group: GroupID) -> GroupReplica? {
        group.isStream ? replicas.elements.first { $0.backedUpGroup == group } : replicas[group]
    }
}

extension GroupReplica {
    /// What the backup of the data calls its log.
    var backedUpGroup: GroupID { store.backedUpGroup }
}

extension ReplicaStore {
    var backedUpGroup: GroupID { ranges == nil ? group : GroupID(streamOf: replica) }

    /// Its shards as they are in the backup.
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
