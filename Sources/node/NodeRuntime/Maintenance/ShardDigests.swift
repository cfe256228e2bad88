import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import SystemdSupport

/// Computes the digest of a shard as of one log entry, a slice at a time. It keeps one engine view throughout, because
/// replicas are comparable only at the same log index, and each reads at its own speed. The view is released with the
/// last reference, which may be on the scanner's thread.
final class ShardDigestScan: Sendable {
    struct Progress: Sendable {
        var digest = RecordDigest()
        /// The storage key at which the scan continues; nil once all records are read.
        var next: Bytes?
        var failure: DatabaseError?
        /// The results of the collection integrity checks so far; nil if this digest does not check collections.
        var collections: CollectionReport?
        /// Whether collection checks are pending. The next slice continues those before the digest.
        var hasPendingChecks = false

        var isComplete: Bool { next == nil && !hasPendingChecks }
    }

    /// Identifies a queue of digests by disk and I/O class. Each queue reads one shard at a time. They are separate so
    /// that a slow verification does not delay a move.
    struct Lane: Hashable {
        /// The disk's `Disk.index`.
        var disk: Int
        var ioClass: IOClass

        /// Whether the class's rate limits the digests. Those of a replacement transfer nothing, and the group lacks
        /// a replica until they end, so only the workers' time limits them.
        var isRateLimited: Bool { ioClass != .repair }
    }

    let group: GroupID
    let replica: ReplicaID
    let lane: Lane
    let owned: OwnedShard
    let index: LogIndex
    /// The highest sequencer that the replica had applied at `index` (`ShardDigest.floor`).
    let floor: Sequencer
    private let view: any EngineSnapshot
    /// `StoreSizes.version` at the time of the view.
    private let sizesVersion: UInt64
    private let end: Bytes?
    private let progress: Mutex<Progress>
    /// The state of the collection checks. It is locked throughout a slice, so the event loop must not use it.
    private let collections: Mutex<CollectionScan?>

    /// Prepares the digest of the shard `owned`, on a view of the store that is taken now.
    init(
        _ owned: OwnedShard, in store: ReplicaStore, lane: Lane, floor: Sequencer,
        collections: CollectionScan?
    ) throws(DatabaseError) {
        view = try store.engine.snapshot()
        group = store.group
        replica = store.replica
        self.lane = lane
        self.collections = Mutex(collections)
        self.owned = owned
        index = store.state.applied.index
        self.floor = floor
        sizesVersion = store.sizes.version
        let range = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
        end = range.end
        progress = Mutex(Progress(next: range.start))
    }

    var current: Progress { progress.withLock { $0 } }

    /// Returns a size scan that counts the records of the next slice as they are digested. Returns nil unless the shard
    /// is being imported and its remaining records are still uncounted, or if the next slice only checks collections.
    func nextScan(for sizes: StoreSizes) -> SegmentScan? {
        let progress = current
        guard let start = progress.next, !progress.hasPendingChecks else { return nil }
        return sizes.firstScan(of: KeyRange(start: start, end: end), asOf: sizesVersion)
    }

    /// Adds about `bytesMax` bytes of further records to the digest and to `scan`. If checks of collections among the
    /// previous records are pending, it continues those checks instead. Returns the bytes read and the updated `scan`.
    func digestSlice(bytesMax: Int, counting scan: SegmentScan?) -> (bytes: Int, scan: SegmentScan?)
    {
        var (progress, scan, bytes) = (current, scan, 0)
        collections.withLock { collections in
            if progress.hasPendingChecks {
                do throws(DatabaseError) {
                    bytes = try collections?.advance(in: view, bytesMax: bytesMax) ?? 0
                } catch {
                    progress.failure = error
                }
            } else {
                bytes = digestRecords(bytesMax: bytesMax, &progress, &scan, &collections)
            }
            progress.collections = collections?.report
            progress.hasPendingChecks = collections?.hasPendingChecks == true
        }
        self.progress.withLock { $0 = progress }
        return (bytes, scan)
    }

    private func digestRecords(
        bytesMax: Int, _ progress: inout Progress, _ scan: inout SegmentScan?,
        _ collections: inout CollectionScan?
    ) -> Int {
        guard let start = progress.next else { return 0 }
        progress.next = nil
        var bytes = 0
        let prefix = StorageLayout.keyPrefixByteCount
        do throws(DatabaseError) {
            try view.scan(KeyRange(start: start, end: end)) { key, value in
                guard bytes < bytesMax else {
                    progress.next = Bytes(key)
                    return false
                }
                guard let record = StoredRecord(value) else {
                    progress.failure = DatabaseError(
                        .storageFailed, "a record of shard \(owned.shard.id) is damaged")
                    return false
                }
                let byteCount = key.count + value.count
                bytes += byteCount
                scan?.add(key, record, bytes: byteCount)
                let routedKey = UnsafeRawBufferPointer(rebasing: key[prefix...])
                if !record.isTombstone || owned.isCompared(record.version) {
                    progress.digest.add(routedKey, record.sequencer, record.body)
                }
                collections?.add(record, at: routedKey)
                return true
            }
        } catch {
            progress.failure = error
        }
        if progress.failure == nil { scan?.finish(before: progress.next) }
        return bytes
    }
}

/// Computes the shard digests (checksums) that log entries ask for, one shard at a time per disk and I/O class, and
/// keeps them for heartbeats to report.
final class ShardDigests {
    /// The most digests at a time, since each holds a view of an engine.
    private static let jobsMax = 64
    /// How long, and how many, digests are reported other than those that a move waits for. Verifications and
    /// replacements ask for one of every shard, so heartbeats must not keep them all.
    private static let lifetime = Nanoseconds.seconds(30)
    private static let expiringMax = 128

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private var jobs: [ShardDigestScan] = []
    /// The lanes with a slice that waits for the scheduler or is being digested.
    private var busyLanes: Set<ShardDigestScan.Lane> = []
    private var made: [(digest: ShardDigest, until: Instant)] = []

    init(_ context: NodeContext, replicas: any ReplicaLookup) {
        (self.context, self.replicas) = (context, replicas)
    }

    /// Cancels the shard's digest if it is still being computed. A finished digest is kept.
    func cancel(_ shard: ShardID, of group: GroupID) {
        jobs.removeAll { $0.group == group && $0.owned.shard.id == shard }
    }

    /// Releases all views, as the engines require before they close.
    func close() { (jobs, made) = ([], []) }

    /// Starts a digest, replacing any earlier one of the shard. Call it right after applying the entry that asks for
    /// it.
    func start(_ owned: OwnedShard, of replica: any HostedReplica, checksCollections: Bool)
        throws(DatabaseError)
    {
        made.removeAll { $0.digest.group == replica.group && $0.digest.shard == owned.shard.id }
        cancel(owned.shard.id, of: replica.group)
        guard jobs.count < Self.jobsMax else {
            context.log.warning(
                "shard checksum skipped: too many are in progress",
                [LogField("shard", owned.shard.id), LogField("group", replica.group)])
            return
        }
        let store = replica.store
        if replica.isLeader { store.sizes.track(store.state, in: store.id) }
        // Nothing waits for the inspection of a shard that is in service, unlike that of a restored one.
        var ioClass: IOClass = checksCollections && !owned.isImporting ? .scrub : .verify
        // A new replica gets its vote only after the comparison, which is therefore as urgent as its copy.
        if !checksCollections, !owned.isImporting, !store.state.membership.learners.isEmpty {
            ioClass = .repair
        }
        let lane = ShardDigestScan.Lane(disk: replica.disk.index, ioClass: ioClass)
        let time = Timestamp(milliseconds: context.versionTime / 1_000_000)
        let collections =
            checksCollections ? CollectionScan(of: owned, in: store.id, at: time) : nil
        jobs.append(
            try ShardDigestScan(
                owned, in: store, lane: lane, floor: replica.mark, collections: collections))
        continueDigests(in: lane, on: replica.disk)
    }

    private func continueDigests(in lane: ShardDigestScan.Lane, on disk: Disk) {
        guard nextJob(in: lane) != nil, busyLanes.insert(lane).inserted else { return }
        disk.scheduler.request(lane.ioClass) { [unowned self] grant in
            guard let job = nextJob(in: lane),
                let store = replica(for: job)?.store
            else {
                return endSlice(in: lane, on: disk, bytes: 0)
            }
            let scan = job.nextScan(for: store.sizes)
            let unrated = disk.scheduler.limited(IOGrant(rate: IOBudget.unlimited))
            let bytesMax = (lane.isRateLimited ? grant : unrated).bytes
            context.jobs.fetch(on: disk.scanner) {
                job.digestSlice(bytesMax: bytesMax, counting: scan)
            } then: { [unowned self] (slice: (bytes: Int, scan: SegmentScan?)) in
                if let scan = slice.scan { store.sizes.record(scan) }
                let progress = job.current
                if let failure = progress.failure {
                    jobs.removeAll { $0 === job }
                    disk.report(failure)
                } else if progress.isComplete {
                    finish(job, progress)
                    jobs.removeAll { $0 === job }
                }
                endSlice(in: lane, on: disk, bytes: slice.bytes)
            }
        }
    }

    /// Returns the lane's oldest unfinished digest, after dropping those whose replica has failed or lost the shard.
    private func nextJob(in lane: ShardDigestScan.Lane) -> ShardDigestScan? {
        while let job = jobs.first(where: { $0.lane == lane }) {
            if replica(for: job) != nil { return job }
            jobs.removeAll { $0 === job }
        }
        return nil
    }

    private func endSlice(in lane: ShardDigestScan.Lane, on disk: Disk, bytes: Int) {
        disk.scheduler.charge(lane.ioClass, bytes: bytes, cost: lane.isRateLimited ? bytes : 0)
        busyLanes.remove(lane)
        continueDigests(in: lane, on: disk)
    }

    private func finish(_ job: ShardDigestScan, _ progress: ShardDigestScan.Progress) {
        guard replica(for: job) != nil else { return }
        var digest = ShardDigest(
            group: job.group, replica: job.replica, shard: job.owned.shard.id,
            epoch: job.owned.shard.epoch, index: job.index,
            digest: progress.digest.value, records: progress.digest.records, floor: job.floor)
        digest.collections = progress.collections
        let isOfMove = job.owned.isImporting && digest.collections == nil
        made.append((digest, isOfMove ? .distantFuture : context.now + Self.lifetime))
        if made.count(where: { $0.until != .distantFuture }) > Self.expiringMax,
            let oldest = made.firstIndex(where: { $0.until != .distantFuture })
        {
            made.remove(at: oldest)
        }
        context.reportSoon()
    }

    /// The replica that the job reads, or nil if the job was cancelled or the replica has failed or lost the shard.
    private func replica(for job: ShardDigestScan) -> (any HostedReplica)? {
        let shard = job.owned.shard
        let replica = replica(job.replica, of: job.group, with: shard.id, shard.epoch)
        let isNewest = jobs.contains { $0 === job }
        return replica?.isFailed == false && isNewest ? replica : nil
    }

    private func replica(
        _ id: ReplicaID, of group: GroupID, with shard: ShardID, _ epoch: Epoch
    ) -> (any HostedReplica)? {
        guard let replica = replicas.replica(of: group), replica.id == id,
            replica.store.state.shards[shard]?.shard.epoch == epoch
        else { return nil }
        return replica
    }

    /// The digests to report. Forgets those that have expired, or whose shard is no longer here.
    func reports() -> [ShardDigest] {
        let now = context.now
        made.removeAll { digest, until in
            now >= until
                || replica(digest.replica, of: digest.group, with: digest.shard, digest.epoch)
                    == nil
        }
        return made.map(\.digest)
    }
}
