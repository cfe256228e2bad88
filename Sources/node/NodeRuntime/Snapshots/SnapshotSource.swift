// What every replica does for the snapshot transfers of others: it keeps a change journal, and answers pulls.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import Synchronization
import SystemdSupport

final class SnapshotSource {
    /// How long after starting a journal the engine is checkpointed, so that a long snapshot transfer survives a crash.
    private static let checkpointAfter = Nanoseconds.seconds(1)

    private final class Revocation: Sendable {
        let isRevoked = Atomic<Bool>(false)
    }

    private struct Pull: BlockSource {
        var view: StoreView
        var query: SnapshotQuery
        var revocation: Revocation
        var sentBytes: Counter

        func read(into writer: BlockWriter) throws(DatabaseError) -> Bytes {
            let response = try SnapshotPullReader(view, into: writer).respond(query)
            sentBytes.increment(by: UInt64(writer.byteCount))
            // An abandoned store's files are deleted even under open views, so the response may lack records.
            if revocation.isRevoked.load(ordering: .sequentiallyConsistent) {
                throw DatabaseError(
                    .unavailable,
                    "snapshot transfer failed: the source replica has discarded its records")
            }
            return response.encoded()
        }
    }

    private let context: NodeContext
    private let store: ReplicaStore
    private let disk: Disk
    private var readers = JournalReaders()
    /// The engine view kept for each replica that pulls a snapshot from here and has finished its first scan. A fixed
    /// view lets the transfer end while writes continue.
    private var kept: [ReplicaID: (view: StoreView, usedAt: Instant)] = [:]
    private var revocation = Revocation()
    private var checkpointAt = Instant.distantFuture

    init(of store: ReplicaStore, on disk: Disk, _ context: NodeContext) {
        (self.store, self.disk, self.context) = (store, disk, context)
        if store.journal != nil { readers.didRecoverJournal(now: context.now) }
    }

    var isIdle: Bool { readers.isEmpty && kept.isEmpty && store.journal == nil }

    func open(_ query: SnapshotQuery) throws(DatabaseError) -> any BlockSource {
        keepJournal(after: .none, for: query.target)
        let view = try StoreView.answering(query, from: store, kept: kept[query.target]?.view)
        kept[query.target] = query.progress.isSettling ? (view, context.now) : nil
        return Pull(
            view: view, query: query, revocation: revocation,
            sentBytes: context.metrics.snapshotBytesSent)
    }

    func keepJournal(after position: LogIndex, for target: ReplicaID) {
        let now = context.now
        readers.retain(after: position, for: target, now: now)
        guard store.journal == nil else { return }
        do throws(DatabaseError) {
            store.journal = try ChangeJournal(starting: store.id, in: store.engine)
            checkpointAt = now + Self.checkpointAfter
        } catch {
            disk.report(error)
        }
    }

    func release(_ target: ReplicaID) {
        readers.release(target)
        kept[target] = nil
    }

    /// Fails the running pulls and drops the kept views, because the store is about to be replaced or removed.
    func revokeViews() {
        revocation.isRevoked.store(true, ordering: .sequentiallyConsistent)
        revocation = Revocation()
        kept = [:]
    }

    func tick(_ now: Instant, membership: Membership) {
        kept = kept.filter { now - $0.value.usedAt < SnapshotLease.duration }
        readers.expire(membership, now: now)
        guard let journal = store.journal else { return }
        // The limit exceeds what is written between two pulls of changes, unless the disk has no room even for that.
        let share = disk.lackOfSpace == nil ? disk.size.totalBytes / 20 : 0
        let bytesMax: UInt64 = disk.isSpent ? 4 << 20 : max(64 << 20, share)
        let isTooLarge = journal.untrimmedBytes > bytesMax
        if isTooLarge {
            context.log.warning(
                "change journal dropped because disk space is low: a snapshot transfer in"
                    + " progress may have to restart",
                [LogField("group", store.group), LogField("bytes", journal.untrimmedBytes)])
        }
        do throws(DatabaseError) {
            if readers.isEmpty || isTooLarge {
                try journal.deleteAll()
                store.journal = nil
                return
            }
            try journal.trim(before: min(readers.oldestPosition, store.state.applied.index))
        } catch {
            return disk.report(error)
        }
        guard checkpointAt <= now else { return }
        checkpointAt = .distantFuture
        // The checkpoint's file, however small, could start a compaction on every replica while the group is a replica
        // short.
        disk.expectSlices(in: store.engine)
        disk.checkpoint(store.engine, isAwaited: false) {}
    }
}
