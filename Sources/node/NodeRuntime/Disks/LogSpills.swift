import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import Threads

/// Keeps Raft log entries in spill files for followers that lag. The files are only a cache: after an error the
/// follower needs a snapshot, but the disk never fails. Owned by the event loop.
final class LogSpills {
    private typealias Owner = SpillFiles.Owner

    private let files: SpillFiles
    private let thread: WorkerThread
    private let metrics: NodeMetrics
    private var completions: Completions?
    /// The spilled bytes of each replica that has files.
    private var kept: [Owner: Int] = [:]
    private var keptBytes = 0
    private var queuedBytes = 0

    init(disk: Int, path: String, metrics: NodeMetrics) throws(DatabaseError) {
        files = SpillFiles(directory: "\(path)/spill")
        thread = try WorkerThread(name: "disk\(disk)-spill")
        self.metrics = metrics
    }

    /// Hands the spill files of the previous process to their replicas, and deletes those of replicas that are not
    /// running. It blocks. Call it before the first checkpoint or message.
    func start(on disk: Disk, of replicas: GroupReplicas, loop: EventLoop) {
        completions = Completions(loop) { _ in }
        guard disk.failure == nil else { return }
        files.removeUnfinished()
        for (owner, segments) in files.list().sorted(by: { $0.key.replica < $1.key.replica }) {
            if let replica = running(owner, in: replicas) {
                replica.step(.spill(.recovered(segments)))
                account(replica.core.retention.spilledBytes, to: owner)
            } else {
                thread.submit { [files] in files.removeAll(of: owner) }
            }
        }
        enforceLimits(on: disk, of: replicas)
    }

    /// Applies the space limits; call it every second. It also deletes the files of removed or stopped replicas, so it
    /// must not be called at shutdown: the next process needs them.
    func enforceLimits(on disk: Disk, of replicas: GroupReplicas) {
        let shortfall = kept.isEmpty ? 0 : Self.snapshotShortfall(on: disk, of: replicas)
        // The largest gives way first.
        for (owner, _) in kept.sorted(by: {
            ($0.value, $0.key.replica) > ($1.value, $1.key.replica)
        }) {
            if let replica = running(owner, in: replicas) {
                updateLimit(of: replica, shortfall: shortfall)
            } else {
                account(0, to: owner)
                thread.submit { [files] in files.removeAll(of: owner) }
            }
        }
        for replica in replicas.elements
        where replica.disk === disk && replica.core.retention.bytesMax == nil {
            updateLimit(of: replica)
        }
    }

    /// Compacts the replica's log in memory up to `checkpoint`, through which its engine is durable. Then releases the
    /// disk's log up to `bound`, once the entries that another member lacks are in spill files.
    func compact(_ replica: GroupReplica, upTo checkpoint: LogIndex, releasing bound: LogPosition) {
        updateLimit(of: replica)
        replica.step(.compact(upTo: checkpoint))
        var position = bound
        if let hold = replica.core.retention.logHold, hold.index < bound.index { position = hold }
        guard replica.core.retention.spilledBytes > 0 else {
            return replica.disk.log.release(group: replica.group, upTo: position)
        }
        let store = replica.store.id
        // The empty job ends after the writes that are queued.
        completions?.run(on: thread) {
        } then: { [position] in
            guard !replica.isFailed, replica.store.id == store,
                position.index <= replica.core.lastPosition.index
            else { return }
            replica.disk.log.release(group: replica.group, upTo: position)
        }
    }

    /// Starts the file operations that the core has asked for. Their results reach the replica only in later turns.
    func perform(_ tasks: [SpillTask], of replica: GroupReplica) {
        let owner = Owner(group: replica.group, replica: replica.id)
        account(replica.core.retention.spilledBytes, to: owner)
        for task in tasks {
            switch task {
            case .write(let entries, let segment, let former):
                write(entries, to: segment, extending: former, of: replica, owner)
            case .read(let request): read(request, of: replica, owner)
            case .remove(let segment): thread.submit { [files] in files.remove(segment, of: owner) }
            }
        }
    }

    func close() {
        thread.finish()
        completions?.close()
    }

    private func write(
        _ entries: [LogEntry], to segment: SpillSegment, extending former: SpillSegment?,
        of replica: GroupReplica, _ owner: Owner
    ) {
        let bytes = segment.byteCount - (former?.byteCount ?? 0)
        queuedBytes += bytes
        completions?.fetch(on: thread) { [files] in
            Result { () throws(DatabaseError) -> Void in
                try files.write(entries, to: segment, extending: former, of: owner)
            }
        } then: { [unowned self] (result: Result<Void, DatabaseError>) in
            queuedBytes -= bytes
            if case .failure(let error) = result { discardFiles(of: replica, after: error) }
        }
    }

    private func read(_ request: SpillRead, of replica: GroupReplica, _ owner: Owner) {
        completions?.fetch(on: thread) { [files] in
            Result { () throws(DatabaseError) -> [LogEntry] in try files.read(request, of: owner) }
        } then: { [unowned self] (result: Result<[LogEntry], DatabaseError>) in
            switch result {
            case .success(let entries):
                let bytes = entries.reduce(0) { $0 + $1.payload.count }
                metrics.spillBytesRead.increment(by: UInt64(bytes))
                replica.disk.scheduler.didCatchUp(bytes: bytes)
                replica.step(.spill(.read(request, entries)))
            case .failure(let error) where error.fault?.isTransient == true:
                replica.context.loop.schedule(after: .milliseconds(100)) { [weak replica] in
                    replica?.step(.spill(.read(request, [])))
                }
            case .failure(let error): discardFiles(of: replica, after: error)
            }
        }
    }

    private func discardFiles(of replica: GroupReplica, after error: DatabaseError) {
        if replica.core.retention.spilledBytes > 0 {
            replica.context.log.warning(
                "discarding log entries kept on disk for lagging followers: a follower that"
                    + " needs them will get a snapshot",
                [LogField("group", replica.group), LogField("reason", error.message)])
        }
        replica.step(.spill(.failed))
    }

    /// Returns the fewest additional free bytes that would let one of the snapshot transfers that are waiting for space
    /// on `disk` proceed, or 0 if none waits.
    private static func snapshotShortfall(on disk: Disk, of replicas: GroupReplicas) -> UInt64 {
        let missing = replicas.elements.compactMap { replica -> UInt64? in
            guard replica.disk === disk, let shortage = replica.snapshots.space.shortage else {
                return nil
            }
            return shortage.neededBytes - min(shortage.neededBytes, shortage.availableBytes)
        }
        return missing.min() ?? 0
    }

    private func updateLimit(of replica: GroupReplica, shortfall: UInt64 = 0) {
        guard replica.isRaftGroup else { return }
        let (size, store) = (replica.disk.size, replica.store)
        let isBehind = queuedBytes > replica.context.limits.spillQueueBytesMax
        let budget = SpillBudget(
            configured: isBehind ? 0 : replica.context.settings.spillBytes,
            used: keptBytes, totalBytes: size.totalBytes, freeBytes: size.freeBytes,
            shortfall: shortfall)
        let limit = budget.limit(kept: replica.core.retention.spilledBytes) {
            store.engine.estimatedBytes(in: [StorageLayout.range(store.id)])?.first
                ?? store.engine.statistics.diskBytes
        }
        if limit != replica.core.retention.bytesMax { replica.step(.spill(.limit(bytes: limit))) }
    }

    private func running(_ owner: Owner, in replicas: GroupReplicas) -> GroupReplica? {
        guard let replica = replicas[owner.group], replica.id == owner.replica,
            replica.disk.spills === self, !replica.isFailed
        else { return nil }
        return replica
    }

    private func account(_ bytes: Int, to owner: Owner) {
        let change = bytes - (kept[owner] ?? 0)
        kept[owner] = bytes > 0 ? bytes : nil
        keptBytes += change
        metrics.spilledBytes.add(Int64(change))
    }
}
