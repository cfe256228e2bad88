// The shell of one `ShardImport`: performs its actions, and reports their results to it.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Owned by the replica's `ShardTransfers`.
final class ShardTransfer {
    private static let pullRetry = Nanoseconds.milliseconds(100)
    private static let ingestRetry = Nanoseconds.seconds(1)

    private(set) var core: ShardImport<RecordBlock>
    private unowned let replica: GroupReplica
    private let puller: ShardPuller
    /// Its cursor is not kept up to date.
    private let owned: OwnedShard
    private var ingestion: TransferTask?
    private var proposal: (index: LogIndex, summary: SliceSummary)?
    private var pulledBytes: UInt64 = 0
    /// As of the last pull.
    private var importsOfDisk = 1

    init(_ owned: OwnedShard, for replica: GroupReplica) {
        self.owned = owned
        self.replica = replica
        puller = ShardPuller(owned, for: replica)
        core = ShardImport(
            owned, since: replica.store.contents.importHints.since(owned.shard.id),
            loggedBytesMax: replica.node.limits.loggedCopyBytesMax)
    }

    var sawRevivedSource: Bool { puller.sources.sawRevivedSource }

    func cancel() {
        puller.cancel()
        ingestion?.cancel()
    }

    func receive(_ notice: ImportNotice, from sender: NodeID) {
        core.receive(notice, from: sender, now: replica.node.now)
    }

    /// Counts the last proposal as copied once the cursor has reached its end.
    func settleProposal(cursor: CopyPosition) {
        guard let (index, summary) = proposal else { return }
        if cursor >= summary.end {
            let headers = summary.records * StorageLayout.recordHeaderByteCount
            replica.countCopied(
                bytes: UInt64(clamping: summary.bytes - headers), records: UInt64(summary.records),
                of: owned)
        } else if replica.store.state.applied.index < index, !replica.requests.isEmpty {
            return
        }
        proposal = nil
        core.didSettleProposal()
    }

    func poll(as role: ImportContext.Role, cursor: CopyPosition) {
        settleProposal(cursor: cursor)
        let disk = replica.disk
        var hasRoom = disk.lackOfRoom == nil && !(owned.isRestoring && disk.lackOfSpareRoom != nil)
        // A slice that the log waits for may use the same space as log entries.
        if case .follower(.some, _) = role {
            hasRoom = !disk.isSpent
            puller.expedite()
        }
        let sliceBytes = SliceSize.bytes(
            rate: disk.scheduler.rate(of: .move), copied: pulledBytes, imports: importsOfDisk)
        let context = ImportContext(
            role: role, cursor: cursor, applied: replica.store.state.applied.index,
            hasRoom: hasRoom,
            sliceBytes: min(sliceBytes, replica.node.limits.sliceBytesMax),
            now: replica.node.now)
        for action in core.poll(context) { perform(action) }
    }

    private func perform(_ action: ShardImport<RecordBlock>.Action) {
        switch action {
        case .pull(let query): puller.pull(query) { [weak self] in self?.didPull($0) }
        case .checkpoint:
            replica.disk.expectSlices(in: replica.store.engine)
            replica.disk.checkpoint(replica.store.engine, isAwaited: false) { [weak self] in
                guard let self else { return }
                core.didCheckpoint()
                replica.shardTransfers.poll()
            }
        case .ingest(let blocks):
            let prefix = StorageLayout.key(replica.store.id, owned.shard.table, [])
            ingestion = replica.node.transfers.ingest(
                Slice(prefix: prefix, blocks: blocks), into: replica.store.engine, on: replica.disk,
                replaces: { ShardBlocks.replaces($0, $1) },
                then: { [weak self] in self?.didIngest($0) })
        case .cancel: cancel()
        case .propose(let blocks, let command, let summary): propose(blocks, command, summary)
        case .notifyFollowers(let notice): send(notice, to: replica.core.membership.all.map(\.node))
        case .notifyLeader(let notice): send(notice, to: [replica.leaderNode])
        }
    }

    private func didPull(_ pulled: ShardBlocks?) {
        guard let pulled else {
            if sawRevivedSource { core.didSeeRevivedSource() }
            if puller.sources.refuseSlices(at: replica.node.now) { core.didExhaustSources() }
            return core.didFailToPull(retryAt: replica.node.now + Self.pullRetry)
        }
        pulledBytes += UInt64(pulled.summary.cost)
        importsOfDisk = replica.node.replicas.elements.reduce(0) {
            $1.disk === replica.disk ? $0 + $1.shardTransfers.count : $0
        }
        core.didPull(pulled.blocks, pulled.summary)
        replica.shardTransfers.poll()
    }

    private func didIngest(_ error: DatabaseError?) {
        if let error {
            if error.fault == nil { warn(error) }
            return core.didFailToIngest(retryAt: replica.node.now + Self.ingestRetry)
        }
        core.didIngest()
        replica.shardTransfers.poll()
    }

    private func propose(_ blocks: [RecordBlock], _ command: LogCommand, _ summary: SliceSummary) {
        do throws(DatabaseError) {
            let bytes = try command.encoded(for: replica.group, at: replica.node.level)
            if sawRevivedSource, !replica.store.contents.importHints.hasRevivedSource(core.shard) {
                let mark = try LogCommand.sourceRevived(core.shard, core.epoch)
                    .encoded(for: replica.group, at: replica.node.level)
                try mark.withRawBytes { (mark) throws(DatabaseError) in
                    try replica.enqueue(mark, keyHash: nil, waiter: .noOne)
                }
            }
            for block in blocks {
                for record in try ShardBlocks.records(of: block) {
                    try replica.enqueueImport(record, owned)
                }
            }
            // Counting as a full entry keeps it alone in one, where followers look for it.
            let isQueued = bytes.withUnsafeBytes {
                replica.requests.write(
                    $0, keyHash: nil, .noOne, recordCount: RequestQueue.entryOperationsMax)
            }
            guard isQueued else { throw replica.queueIsFull() }
            replica.markDirty()
            let index =
                replica.core.lastPosition.index.rawValue + UInt64(replica.requests.unlogged.count)
            proposal = (LogIndex(index), summary)
        } catch {
            if error.code != .overloaded { warn(error) }
            core.didSettleProposal()
        }
    }

    private func send(_ notice: ImportNotice, to nodes: [NodeID]) {
        let bytes = notice.encoded()
        for target in nodes where target != NodeID.none && target != replica.node.cluster.node {
            replica.node.transfers.notify(.shard, of: replica.group, at: target, bytes)
        }
    }

    private func warn(_ error: DatabaseError) {
        replica.node.log.warning(
            "a shard copy is delayed",
            [
                LogField("shard", core.shard), LogField("group", replica.group),
                LogField("reason", error.message),
            ])
    }
}
