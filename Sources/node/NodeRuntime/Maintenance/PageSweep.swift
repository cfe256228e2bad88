// Deletes the pages of collections that were deleted, overwritten or have expired.
//
// Those commands change only the record of the key. The leader visits each collection's first page, which names its key,
// and logs the deletion of the pages if that key no longer refers to them. Nothing can refer to them again.

import CollectionCore
import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import ValueCore

/// Finds collection pages that no key refers to any more, and logs their deletion. It visits in turn the Redis database
/// shards that this node leads.
final class PageSweep {
    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private var progress = PageSweepProgress()
    private var isScheduled = false

    init(_ context: NodeContext, replicas: any ReplicaLookup) {
        (self.context, self.replicas) = (context, replicas)
    }

    func step() {
        guard !isScheduled, context.formatVersion >= .programs else { return }
        progress.beginStep(at: context.now)
        for (replica, owned) in shards() {
            guard let start = progress.enter(owned.shard.id) else { continue }
            do throws(DatabaseError) {
                guard try sweep(owned, of: replica, from: start) else { return scheduleIfBusy() }
            } catch {
                if error.fault != nil { replica.disk.report(error) }
            }
        }
        progress.endRound()
        scheduleIfBusy()
    }

    private func scheduleIfBusy() {
        guard let delay = progress.delayOfNextStep else { return }
        isScheduled = true
        context.loop.schedule(after: delay) { [weak self] in
            self?.isScheduled = false
            self?.step()
        }
    }

    private func shards() -> [(any HostedReplica, OwnedShard)] {
        let tables = context.cluster.map.tables.elements.filter { $0.database != nil }.map(\.id)
        guard !tables.isEmpty else { return [] }
        return replicas.all
            .filter {
                $0.isRaftGroup && $0.core.canPropose && !$0.isFailed && !$0.isInstallingSnapshot
            }
            .flatMap { replica in
                replica.store.state.shards.elements
                    .filter {
                        tables.contains($0.shard.table) && $0.phase == .owned && $0.hasWholeSlots
                            && !$0.isLocked
                    }
                    .map { (replica, $0) }
            }
            .sorted { $0.1.shard.id < $1.1.shard.id }
    }

    /// Sweeps the shard from the routed key `start`. Returns false if the step's budget ends before the shard does.
    private func sweep(_ owned: OwnedShard, of replica: any HostedReplica, from start: Bytes)
        throws(DatabaseError) -> Bool
    {
        for var range in owned.reservedRanges {
            if compareBytes(range.start, start) < 0 { range.start = start }
            while !range.isEmpty {
                guard !progress.isStepOver(at: context.now) else { return false }
                range.start = try visitFirst(in: range, owned, replica) ?? range.end!
                progress.didSeek(continuingAt: range.start)
            }
        }
        return true
    }

    /// Visits the first collection with pages in `range`, and logs the deletion of its pages if no key refers to them.
    /// Returns the routed key at which to continue, or nil if the range is exhausted.
    private func visitFirst(in range: KeyRange, _ owned: OwnedShard, _ replica: any HostedReplica)
        throws(DatabaseError) -> Bytes?
    {
        let (first, next) = try replica.store.pageKeys(in: range, of: owned, countMax: 1)
        guard let routedKey = first.first else { return next }
        let prefixCount = owned.partitioning.prefixByteCount
        guard let page = routedKey[prefixCount...].withUnsafeBytes(ReservedKey.parsePage) else {
            return routedKey + [0]
        }
        let pages = KeyRange(
            start: routedKey, end: routedKey.dropLast(4) + [0xFF, 0xFF, 0xFF, 0xFF, 0])
        if try replica.store.collection(page.owner, slot: page.slot, in: owned) != nil {
            return pages.end
        }
        let (dead, rest) = try replica.store.pageKeys(
            in: pages, of: owned, countMax: progress.deletionsLeft)
        for routedKey in dead {
            var writer = ByteWriter()
            routedKey[prefixCount...].withUnsafeBytes {
                writer.writeOperation(
                    group: replica.group, shard: owned.shard.id, epoch: owned.shard.epoch,
                    code: .delete, key: $0, value: UnsafeRawBufferPointer(start: nil, count: 0))
            }
            try replica.enqueue(unawaited: writer.bytes)
            progress.didDelete()
        }
        return rest ?? pages.end
    }
}

extension OwnedShard {
    /// Whether the shard is sure to hold each collection's key together with all of its pages.
    var hasWholeSlots: Bool { partitioning.usesSlots || shard.range == .all }

    /// The ranges of routed keys in which the shard may have collection pages, in order. Each range has an end.
    fileprivate var reservedRanges: [KeyRange] {
        let request = ListRequest(
            parts: [], from: ReservedKey.range.start, isFromExclusive: false,
            to: ReservedKey.range.end, limit: 1)
        return ListMerge.ranges(of: self, request)
    }
}

extension ReplicaStore {
    /// Returns the routed keys of up to `countMax` collection pages and stored scripts at the start of `range`. `next`
    /// is the routed key at which to continue, or nil if the range is exhausted.
    func pageKeys(in range: KeyRange, of owned: OwnedShard, countMax: Int)
        throws(DatabaseError) -> (keys: [Bytes], next: Bytes?)
    {
        var keys: [Bytes] = []
        var last: Bytes?
        var visited = 0
        let stored = StorageLayout.range(id, owned.shard.table, range)
        let stop = try engine.scan(stored, passing: ListMerge.deletedMax) { key, value in
            if StoredRecord(value)?.value.kind == .page {
                keys.append(Bytes(key[StorageLayout.keyPrefixByteCount...]))
            }
            visited += 1
            if keys.count >= countMax || visited >= ListMerge.deletedMax { last = Bytes(key) }
            return last == nil
        }
        return (keys, (last ?? stop).map { $0[StorageLayout.keyPrefixByteCount...] + [0] })
    }

    /// The key and root record of the collection with the ID `owner`, or nil if no key refers to its pages.
    func collection(_ owner: UInt64, slot: UInt16, in owned: OwnedShard) throws(DatabaseError) -> (
        key: Bytes, root: NewValue
    )? {
        let keyPage = ReservedKey.page(PageID.keyPageNumber, of: owner, slot: slot)
        guard let key = try value(of: keyPage, in: owned)?.content,
            let root = try value(of: key, in: owned), try root.withStored({ $0.pageOwner }) == owner
        else { return nil }
        return (key, root)
    }

    private func value(of name: Bytes, in owned: OwnedShard) throws(DatabaseError) -> NewValue? {
        let stored = StorageLayout.key(
            id, owned.shard.table, name.withUnsafeBytes(owned.partitioning.routedKey))
        guard let bytes = try engine.value(of: stored) else { return nil }
        return try bytes.withRawBytes { (bytes) throws(DatabaseError) in
            guard let record = StoredRecord(bytes) else {
                throw DatabaseError(.malformed, "a record is damaged")
            }
            return record.isTombstone ? nil : NewValue(record.value)
        }
    }
}
