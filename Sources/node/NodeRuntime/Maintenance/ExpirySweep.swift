// Giving back the space of records, and of fields of inline hashes, whose deadline has passed.
//
// The leader finds them and logs their removal. No replica deletes one by itself, so all hold the same.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// Finds expired records in the shards that this node leads, and logs their removal. It runs one step at a time on each
/// disk, and the disk's shards take turns.
final class ExpirySweep {
    private struct Cursor {
        var group: GroupID
        var shard: ShardID
        /// The routed key at which the sweep continues.
        var from: Bytes = []
    }

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    /// The shards to sweep, by `Disk.index`. The first of each queue has a step that is waiting or running.
    private var queues: [Int: ArraySlice<Cursor>] = [:]
    /// The shards that are in `queues`.
    private var shards: Set<ShardID> = []

    init(_ context: NodeContext, replicas: any ReplicaLookup) {
        (self.context, self.replicas) = (context, replicas)
    }

    /// Queues a sweep of the shard, unless one is already queued. Called when the size scan finds expired data in the
    /// shard.
    func add(_ shard: ShardID, of replica: any HostedReplica) {
        guard shards.insert(shard).inserted else { return }
        let disk = replica.disk
        queues[disk.index, default: []].append(Cursor(group: replica.group, shard: shard))
        if queues[disk.index]?.count == 1 { requestStep(on: disk) }
    }

    private func requestStep(on disk: Disk) {
        guard let cursor = queues[disk.index]?.first else { return }
        disk.scheduler.request(.expiry) { [unowned self] grant in
            do throws(DatabaseError) {
                try sweep(cursor, on: disk, grant)
            } catch {
                endStep(on: disk)
                disk.report(error)
            }
        }
    }

    private func sweep(_ cursor: Cursor, on disk: Disk, _ grant: IOGrant) throws(DatabaseError) {
        guard let (replica, owned) = leader(of: cursor), replica.disk === disk else {
            return endStep(on: disk)
        }
        let store = replica.store
        let time = Timestamp(milliseconds: context.versionTime / 1_000_000)
        let from = StorageLayout.key(store.id, owned.shard.table, cursor.from)
        var rest = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
        if compareBytes(rest.start, from) < 0 { rest.start = from }
        store.sizes.track(store.state, in: store.id)
        guard !rest.isEmpty, let range = store.sizes.firstExpiredRange(from: rest.start, at: time)
        else { return endStep(on: disk) }
        let behind = range.end == rest.end ? nil : range.end
        let view = try store.engine.snapshot()
        context.jobs.fetch(on: disk.scanner) {
            SweepSlice(range, view, grant: grant) {
                (try? $0.value.firstDeadline()).map { $0 < time } ?? false
            }
        } then: { [unowned self] (slice: SweepSlice) in
            let isLogged = slice.failure == nil && logExpiry(of: slice.found, at: cursor)
            endStep(on: disk, slice.work, next: isLogged ? slice.next ?? behind : nil)
            if let failure = slice.failure { disk.report(failure) }
        }
    }

    /// Charges the finished step to the disk's scheduler, and requests the next step. `next` is the storage key at
    /// which the current shard's sweep continues; nil ends that sweep.
    private func endStep(on disk: Disk, _ work: SweepWork = SweepWork(), next: Bytes? = nil) {
        disk.scheduler.charge(.expiry, bytes: work.bytes, cost: work.cost)
        guard var cursor = queues[disk.index]?.popFirst() else { return }
        if let next {
            cursor.from = Bytes(next[StorageLayout.keyPrefixByteCount...])
            queues[disk.index]?.append(cursor)
        } else {
            shards.remove(cursor.shard)
        }
        requestStep(on: disk)
    }

    /// Logs the removal of the expired records. Returns false if that fails, which leaves the rest to the next size
    /// scan.
    private func logExpiry(of found: [SweepSlice.Found], at cursor: Cursor) -> Bool {
        guard let (replica, owned) = leader(of: cursor) else { return false }
        for record in found {
            // The replica may have switched to a store with another ID by now.
            let routedKey = Bytes(record.key[StorageLayout.keyPrefixByteCount...])
            guard owned.shard.range.contains(routedKey) else { continue }
            let key = StorageLayout.key(replica.store.id, owned.shard.table, routedKey)
            do throws(DatabaseError) {
                try replica.logExpiry(
                    of: routedKey, key.withUnsafeBytes { stableHash($0) }, in: owned,
                    recordBytes: record.byteCount)
            } catch {
                return false
            }
        }
        return true
    }

    private func leader(of cursor: Cursor) -> (any HostedReplica, OwnedShard)? {
        guard let replica = replicas.replica(of: cursor.group), replica.core.canPropose,
            !replica.isFailed,
            !replica.isInstallingSnapshot, let owned = replica.store.state.shards[cursor.shard],
            owned.phase == .owned, !owned.isLocked
        else { return nil }
        return (replica, owned)
    }
}
