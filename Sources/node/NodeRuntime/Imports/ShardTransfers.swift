// A replica's side of all shards that are copied in slices, to it or from it (docs/internals/migration.md).

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// What an import needs of the replica that receives the shard.
protocol ImportingReplica: HostedReplica {
    var holdsDroppedTable: Bool { get }
    func receive(_ message: Message, from: ReplicaID, node sender: NodeID)
}

/// The parts with which the imports of one replica find, pull and count records.
struct ImportServices {
    let context: NodeContext
    let replicas: any ReplicaLookup
    let transfers: Transfers
    let archiveReads: ArchiveReads
    let snapshots: SnapshotTransfers
    let writes: WritePipeline
    let progress: ImportProgress
    /// Counts the transfers of all replicas on the same disk, which share the memory for slices.
    let importsOnDisk: () -> Int
}

/// Manages one replica's shard copies: runs a `ShardTransfer` for each shard that it imports, delays log entries whose
/// records are not ingested yet, and serves the pulls of other replicas. Confined to the event loop.
final class ShardTransfers: TransferEndpoint {
    private static let pollInterval = Nanoseconds.milliseconds(50)

    private unowned let replica: any ImportingReplica
    private let services: ImportServices
    private let context: NodeContext
    /// The replica's store, cached so that an idle `poll`, which runs at every tick, needs no call through `replica`.
    private let replicaStore: ReplicaStore
    private var transfers: [ShardID: ShardTransfer] = [:]
    private var gate = AppendGate()
    /// The store that `transfers` write to.
    private var store: StoreID
    private var isTimerSet = false

    init(_ replica: any ImportingReplica, _ services: ImportServices) {
        (self.replica, self.services) = (replica, services)
        (context, replicaStore) = (services.context, replica.store)
        store = replica.store.id
    }

    var count: Int { transfers.count }

    // MARK: Other replicas

    func open(_ query: Bytes, for requester: NodeID) throws(DatabaseError) -> any BlockSource {
        guard prepare() else {
            throw DatabaseError(
                .unavailable,
                "replica \(replica.id) cannot serve as a copy source: its data is incomplete")
        }
        let query = try SliceQuery(decoding: query)
        let selection = try SliceSelection(
            query, in: replica.store.state, ingested: transfers[query.shard]?.core.ingested,
            leadsIn: replica.isLeader ? replica.core.term : nil)
        try replica.store.contents.importHints.checkSince(of: query, in: replica.store.state)
        return ShardBlockSource(
            selection: selection, store: store, view: try replica.store.engine.snapshot())
    }

    func receive(notice: Bytes, from sender: NodeID) throws(DatabaseError) {
        let notice = try ImportNotice(decoding: notice)
        guard replica.core.membership.all.contains(where: { $0.node == sender }), prepare() else {
            return
        }
        transfer(notice.shard, notice.epoch)?.receive(notice, from: sender)
        poll()
    }

    /// Returns the part of a leader's message that Raft may process now, or nil if there is none. Entries that refer to
    /// copied records are delivered later, once those records are ingested. `term` and `last` are this replica's term
    /// and last log position.
    func admit(_ message: Message, from leader: ReplicaID, term: Term, last: LogPosition)
        -> Message?
    {
        let wasOpen = gate.blocked == nil
        let admitted = gate.admit(
            message, from: leader, term: term, last: last,
            now: context.now, isIngested: { isIngested($0) })
        if wasOpen, gate.blocked != nil {
            context.loop.schedule(after: .zero) { [weak self] in self?.poll() }
        }
        return admitted
    }

    private func isIngested(_ range: IngestedRange) -> Bool {
        // The log may outlive the store that is being replaced.
        guard !replica.isInstallingSnapshot, store == replica.store.id else { return false }
        return range.mayBeAppended(in: replica.store.state, transfers[range.shard]?.core)
    }

    // MARK: The replica

    /// Ends the transfers of shards that have nothing left to copy in the new `state`, and records in the pending batch
    /// whether the replica's records may differ from its peers' (`isSuspect`). Call it before committing the batch that
    /// stores `state`: a slice that is written afterwards could bring deleted records back.
    func willCommit(_ state: GroupState) {
        let changes = replica.store.changes
        var isSuspect = changes.contents.isSuspect
        for applied in changes.commands {
            if changes.contents.importHints.trackQuorumRecovery(
                applied.command, effect: applied.effect)
            {
                isSuspect = true
            }
            isSuspect =
                applied.command.makesSuspect(replica.id, effect: applied.effect) ?? isSuspect
        }
        for (shard, transfer) in transfers.sortedByKey {
            let cursor = state.shards.importing(shard, transfer.core.epoch)?.cursor
            guard cursor ?? .end == .end else { continue }
            if let cursor { transfer.settleProposal(cursor: cursor) }
            transfer.cancel()
            transfers[shard] = nil
            // A leader that had all slices before the revival logs no `sourceRevived`.
            // A fenced copy is not served unless it is adopted, and a dropped one is gone.
            if cursor != nil, transfer.sawRevivedSource { isSuspect = true }
        }
        changes.contents.isSuspect = isSuspect
        if isSuspect { services.snapshots.willNeedResync() }
    }

    /// Cancels all transfers and drops the delayed appends. Call it before the replica's store is replaced or deleted.
    func reset() {
        for (_, transfer) in transfers.sortedByKey { transfer.cancel() }
        transfers.removeAll()
        gate.open()
    }

    /// Starts and advances the shard transfers, and delivers the delayed appends whose records are now ingested. Must
    /// not be called while the replication core's effects are performed.
    func poll() {
        guard !replicaStore.imports.isEmpty || gate.blocked != nil else { return }
        defer { setTimer() }
        guard prepare() else { return }
        continueLog()
        let leads = replica.isLeader
        if leads, replica.mayCopy { startTransfers() }
        for (shard, transfer) in transfers.sortedByKey {
            guard let cursor = replica.store.state.shards[shard]?.cursor else { continue }
            if leads {
                // A new leader's cursor is outdated until it has applied its predecessor's entries.
                guard replica.mayCopy else { continue }
                let role = ImportContext.Role.leader(
                    context.cluster.node, replica.core.membership,
                    isPaused: services.progress.isHeld(shard),
                    mayPropose: !services.writes.requests.hasCommands)
                transfer.poll(as: role, cursor: cursor)
            } else {
                let range = gate.blocked?.range
                let isAwaited = range?.shard == shard && range?.epoch == transfer.core.epoch
                transfer.poll(
                    as: .follower(awaits: isAwaited ? range : nil, term: replica.core.term),
                    cursor: cursor)
            }
        }
    }

    /// Drops the transfers if the replica has failed or changed its store, and returns whether the store can be used.
    private func prepare() -> Bool {
        if replica.isFailed || store != replica.store.id { reset() }
        store = replica.store.id
        return !replica.isFailed && !replica.isInstallingSnapshot
    }

    /// Delivers the delayed appends to Raft if their records are ingested, and otherwise starts the transfer that they
    /// wait for. Drops them if the term has changed.
    private func continueLog() {
        guard let blocked = gate.blocked else { return }
        guard blocked.term == replica.core.term, let sender = replica.nodeOf(blocked.leader)
        else { return gate.open() }
        if isIngested(blocked.range) {
            gate.open()
            for message in blocked.messages {
                replica.receive(message, from: blocked.leader, node: sender)
            }
        } else {
            _ = transfer(blocked.range.shard, blocked.range.epoch)
            // The drop that would make room comes later in the log.
            if replica.disk.isSpent, replica.holdsDroppedTable {
                services.snapshots.requestSnapshot()
            }
        }
    }

    private func startTransfers() {
        let unpaused = replica.store.imports.filter { !services.progress.isHeld($0) }
        for shard in replica.store.state.importsToRun(among: unpaused) {
            _ = transfer(shard.id, shard.epoch)
        }
    }

    /// Returns the shard's transfer, creating it if necessary; nil unless records remain to be copied.
    private func transfer(_ shard: ShardID, _ epoch: Epoch) -> ShardTransfer? {
        guard replica.isRaftGroup, let owned = replica.store.state.shards.importing(shard, epoch),
            owned.cursor != .end
        else { return nil }
        if transfers[shard] == nil {
            transfers[shard] = ShardTransfer(owned, for: replica, services) { [unowned self] in
                poll()
            }
        }
        return transfers[shard]
    }

    private func setTimer() {
        guard !isTimerSet, !transfers.isEmpty || gate.blocked != nil else { return }
        isTimerSet = true
        context.loop.schedule(after: Self.pollInterval) { [weak self] in
            self?.isTimerSet = false
            self?.poll()
        }
    }
}
