import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Carries out the actions of one shard's `ShardImport`. Owned by the replica's `ShardTransfers`.
final class ShardTransfer {
    private static let pullRetry = Nanoseconds.milliseconds(100)
    private static let ingestRetry = Nanoseconds.seconds(1)

    private(set) var core: ShardImport<RecordBlock>
    private unowned let replica: any HostedReplica
    private let services: ImportServices
    /// Called when a pull, checkpoint or ingestion has succeeded, so that the next `poll` need not wait for the timer.
    private let didAdvance: () -> Void
    private let puller: ShardPuller
    /// The shard as it was when the transfer began, so its cursor is outdated.
    private let owned: OwnedShard
    private var ingestion: TransferTask?
    private var proposal: (index: LogIndex, summary: SliceSummary)?
    private var pulledBytes: UInt64 = 0
    /// The number of shard transfers of all replicas on this replica's disk, as of the last successful pull.
    private var importsOfDisk = 1

    private var context: NodeContext { services.context }

    init(
        _ owned: OwnedShard, for replica: any HostedReplica, _ services: ImportServices,
        didAdvance: @escaping () -> Void
    ) {
        (self.services, self.didAdvance) = (services, didAdvance)
        self.owned = owned
        self.replica = replica
        puller = ShardPuller(owned, for: replica, services)
        core = ShardImport(
            owned, since: replica.store.contents.importHints.since(owned.shard.id),
            loggedBytesMax: services.context.limits.loggedCopyBytesMax)
    }

    var sawRevivedSource: Bool { puller.sources.sawRevivedSource }

    func cancel() {
        puller.cancel()
        ingestion?.cancel()
    }

    func receive(_ notice: ImportNotice, from sender: NodeID) {
        core.receive(notice, from: sender, now: context.now)
    }

    /// Resolves the slice that was last proposed to the log. If the shard's `cursor` has reached the end of the slice,
    /// a leader counts it as copied. Otherwise the proposal stays pending for as long as it may still be applied.
    func settleProposal(cursor: CopyPosition) {
        guard let (index, summary) = proposal else { return }
        if cursor >= summary.end {
            let headers = summary.records * StorageLayout.recordHeaderByteCount
            if replica.isLeader {
                services.progress.count(
                    bytes: UInt64(clamping: summary.bytes - headers),
                    records: UInt64(summary.records), of: owned)
            }
        } else if replica.store.state.applied.index < index, !services.writes.requests.isEmpty {
            return
        }
        proposal = nil
        core.didSettleProposal()
    }

    func poll(as role: ImportContext.Role, cursor: CopyPosition) {
        settleProposal(cursor: cursor)
        let disk = replica.disk
        var hasSpace =
            disk.lackOfSpace == nil && !(owned.isRestoring && disk.lackOfSpareSpace != nil)
        // A slice that the log waits for may use the same space as log entries.
        if case .follower(.some, _) = role {
            hasSpace = !disk.isSpent
            puller.expedite()
        }
        let sliceBytes = SliceSize.bytes(
            rate: disk.scheduler.rate(of: .move), copied: pulledBytes, imports: importsOfDisk)
        let conditions = ImportContext(
            role: role, cursor: cursor, applied: replica.store.state.applied.index,
            hasSpace: hasSpace,
            sliceBytes: min(
                sliceBytes, context.limits.sliceBytesMax,
                context.limits.sliceShare(among: importsOfDisk)),
            now: context.now)
        for action in core.poll(conditions) { perform(action) }
    }

    private func perform(_ action: ShardImport<RecordBlock>.Action) {
        switch action {
        case .pull(let query): puller.pull(query) { [weak self] in self?.didPull($0) }
        case .checkpoint:
            replica.disk.expectSlices(in: replica.store.engine)
            replica.disk.checkpoint(replica.store.engine, isAwaited: false) { [weak self] in
                guard let self else { return }
                core.didCheckpoint()
                didAdvance()
            }
        case .ingest(let blocks):
            let prefix = StorageLayout.key(replica.store.id, owned.shard.table, [])
            ingestion = services.transfers.ingest(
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
            if puller.sources.refuseSlices(at: context.now) { core.didExhaustSources() }
            return core.didFailToPull(retryAt: context.now + Self.pullRetry)
        }
        pulledBytes += UInt64(pulled.summary.cost)
        importsOfDisk = services.importsOnDisk()
        core.didPull(pulled.blocks, pulled.summary)
        didAdvance()
    }

    private func didIngest(_ error: DatabaseError?) {
        if let error {
            if error.fault == nil { warn(error) }
            return core.didFailToIngest(retryAt: context.now + Self.ingestRetry)
        }
        core.didIngest()
        didAdvance()
    }

    private func propose(_ blocks: [RecordBlock], _ command: LogCommand, _ summary: SliceSummary) {
        do throws(DatabaseError) {
            let bytes = try command.encoded(for: replica.group)
            if sawRevivedSource, !replica.store.contents.importHints.hasRevivedSource(core.shard) {
                let mark = try LogCommand.sourceRevived(core.shard, core.epoch)
                    .encoded(for: replica.group)
                try services.writes.enqueue(unawaited: mark)
            }
            for block in blocks {
                for record in try ShardBlocks.records(of: block) {
                    try services.writes.enqueueImport(record, owned)
                }
            }
            proposal = (try services.writes.enqueueSlice(bytes), summary)
        } catch {
            if error.code != .overloaded { warn(error) }
            core.didSettleProposal()
        }
    }

    private func send(_ notice: ImportNotice, to nodes: [NodeID]) {
        let bytes = notice.encoded()
        for target in nodes where target != NodeID.none && target != context.cluster.node {
            services.transfers.notify(.shard, of: replica.group, at: target, bytes)
        }
    }

    private func warn(_ error: DatabaseError) {
        context.log.warning(
            "a shard copy is delayed",
            [
                LogField("shard", core.shard), LogField("group", replica.group),
                LogField("reason", error.message),
            ])
    }
}
