// Digests of shards for the comparison of replicas, made off the loop on a view of the engine.

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import SystemdSupport
import Threads

/// One shard as a replica held it behind one entry of the log, digested piece by piece. The view
/// ends with the last reference, which may be the surveyor's. It cannot be renewed between pieces: replicas are
/// comparable only at the same log index, and each reads at its own speed.
final class ShardDigestScan: Sendable {
    struct Progress: Sendable {
        var digest = RecordDigest()
        /// The storage key to go on from; nil at the end.
        var next: Bytes?
        var failure: DatabaseError?
    }

    let group: GroupID
    let replica: ReplicaID
    /// `Disk.index`.
    let disk: Int
    let owned: OwnedShard
    let index: LogIndex
    /// `ShardDigest.floor`.
    let floor: Sequencer
    private let view: any EngineSnapshot
    /// `StoreSizes.version` at the time of the view.
    private let sizesVersion: UInt64
    private let end: Bytes?
    private let progress: Mutex<Progress>

    /// Takes a view of the store as it is now.
    init(_ owned: OwnedShard, in store: ReplicaStore, disk: Int, floor: Sequencer)
        throws(DatabaseError)
    {
        view = try store.engine.snapshot()
        group = store.group
        replica = store.replica
        self.disk = disk
        self.owned = owned
        index = store.state.applied.index
        self.floor = floor
        sizesVersion = store.sizes.version
        let range = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
        end = range.end
        progress = Mutex(Progress(next: range.start))
    }

    var current: Progress { progress.withLock { $0 } }

    /// For the next slice; nil unless the sizes lack its records.
    func nextScan(for sizes: StoreSizes) -> SegmentScan? {
        current.next.flatMap {
            sizes.firstScan(of: KeyRange(start: $0, end: end), asOf: sizesVersion)
        }
    }

    /// Takes in the next records, about `bytesMax` of them, and adds them to `scan`. Returns the bytes read.
    func digestSlice(bytesMax: Int, counting scan: SegmentScan?) -> (bytes: Int, scan: SegmentScan?)
    {
        var (progress, scan) = (current, scan)
        guard let start = progress.next else { return (0, nil) }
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
                if !record.isTombstone || owned.isCompared(record.version) {
                    progress.digest.add(
                        UnsafeRawBufferPointer(rebasing: key[prefix...]), record.sequencer,
                        record.body)
                }
                return true
            }
        } catch {
            progress.failure = error
        }
        self.progress.withLock { $0 = progress }
        if progress.failure == nil { scan?.finish(before: progress.next) }
        return (bytes, scan)
    }
}

/// The digests that were asked for: those to be made, the first on each disk under way, and those made.
struct ShardDigests {
    /// Each holds a view of an engine.
    private static let digestionsMax = 16

    private var digestions: [ShardDigestScan] = []
    /// Those with a slice that waits for the scheduler or is being digested.
    private var busyDisks: Set<Int> = []
    private(set) var made: [ShardDigest] = []

    func oldest(on disk: Int) -> ShardDigestScan? { digestions.first { $0.disk == disk } }

    /// One of the same shard that is not reported yet is given up. False when too many are under way.
    mutating func makeRoom(for shard: ShardID, of group: GroupID) -> Bool {
        made.removeAll { $0.group == group && $0.shard == shard }
        cancel(shard, of: group)
        return digestions.count < Self.digestionsMax
    }

    /// Stops reading the shard. A finished digest stays.
    mutating func cancel(_ shard: ShardID, of group: GroupID) {
        digestions.removeAll { $0.group == group && $0.owned.shard.id == shard }
    }

    mutating func add(_ digestion: ShardDigestScan) { digestions.append(digestion) }
    mutating func remove(_ digestion: ShardDigestScan) { digestions.removeAll { $0 === digestion } }
    /// False if the disk has a slice already.
    mutating func beginSlice(on disk: Int) -> Bool { busyDisks.insert(disk).inserted }
    mutating func endSlice(on disk: Int) { busyDisks.remove(disk) }

    /// Nothing newer was asked for.
    func isNewest(_ digestion: ShardDigestScan) -> Bool { digestions.contains { $0 === digestion } }

    mutating func add(_ digest: ShardDigest) { made.append(digest) }
    /// The others say nothing of what is here any more.
    mutating func keep(_ digests: [ShardDigest]) { made = digests }
}

extension NodeServer {
    /// Called when the engine holds exactly what the entry that asked has left.
    func digest(_ owned: OwnedShard, of replica: GroupReplica) throws(DatabaseError) {
        guard digests.makeRoom(for: owned.shard.id, of: replica.group) else {
            log.warning(
                "shard checksum skipped: too many are in progress",
                [LogField("shard", owned.shard.id), LogField("group", replica.group)])
            return
        }
        let store = replica.store
        if replica.isLeader { store.sizes.track(store.state, in: store.id) }
        digests.add(
            try ShardDigestScan(owned, in: store, disk: replica.disk.index, floor: replica.mark))
        continueDigests(on: replica.disk)
    }

    private func continueDigests(on disk: Disk) {
        guard nextDigestion(on: disk) != nil, digests.beginSlice(on: disk.index) else { return }
        disk.scheduler.request(.verify) { [unowned self] grant in
            guard let digestion = nextDigestion(on: disk),
                let store = replica(for: digestion)?.store
            else {
                return endSlice(on: disk, bytes: 0)
            }
            let recordsBefore = digestion.current.digest.records
            let scan = digestion.nextScan(for: store.sizes)
            surveys.fetch(on: disk.surveyor) {
                digestion.digestSlice(bytesMax: grant.bytes, counting: scan)
            } then: { [unowned self] (slice: (bytes: Int, scan: SegmentScan?)) in
                if let scan = slice.scan { store.sizes.record(scan) }
                let progress = digestion.current
                if let failure = progress.failure {
                    digests.remove(digestion)
                    disk.report(failure)
                } else if progress.next == nil {
                    finish(digestion, progress.digest)
                    digests.remove(digestion)
                }
                endSlice(
                    on: disk, bytes: slice.bytes,
                    records: Int(progress.digest.records - recordsBefore))
            }
        }
    }

    /// The oldest one that is still wanted.
    private func nextDigestion(on disk: Disk) -> ShardDigestScan? {
        while let digestion = digests.oldest(on: disk.index) {
            if replica(for: digestion) != nil { return digestion }
            digests.remove(digestion)
        }
        return nil
    }

    private func endSlice(on disk: Disk, bytes: Int, records: Int = 0) {
        disk.scheduler.charge(.verify, bytes: bytes, records: records)
        digests.endSlice(on: disk.index)
        continueDigests(on: disk)
    }

    private func finish(_ digestion: ShardDigestScan, _ digest: RecordDigest) {
        guard replica(for: digestion) != nil else { return }
        digests.add(
            ShardDigest(
                group: digestion.group, replica: digestion.replica,
                shard: digestion.owned.shard.id, epoch: digestion.owned.shard.epoch,
                index: digestion.index, digest: digest.value, records: digest.records,
                floor: digestion.floor))
        controllers.reportSoon()
    }

    /// Nil when the digest is not wanted any more.
    private func replica(for digestion: ShardDigestScan) -> GroupReplica? {
        let shard = digestion.owned.shard
        let replica = replica(
            digestion.replica, of: digestion.group, with: shard.id, shard.epoch)
        return replica?.isFailed == false && digests.isNewest(digestion) ? replica : nil
    }

    private func replica(
        _ id: ReplicaID, of group: GroupID, with shard: ShardID, _ epoch: Epoch
    ) -> GroupReplica? {
        guard let replica = replicas[group], replica.id == id,
            replica.store.state.shards[shard]?.shard.epoch == epoch
        else { return nil }
        return replica
    }

    /// The digests that still say something of what is here.
    func digestReports() -> [ShardDigest] {
        let present = digests.made.filter {
            replica($0.replica, of: $0.group, with: $0.shard, $0.epoch) != nil
        }
        digests.keep(present)
        return present
    }
}
