import KVBase
import Metrics
import NodeCore
import ReplicationCore
import SystemdSupport

/// The callbacks with which a leader's replica is told that a snapshot transfer to a follower has started or ended.
protocol SnapshotSending: HostedReplica {
    func logSnapshotStart(to target: ReplicaID, at index: LogIndex)
    func snapshotEnded(
        to target: ReplicaID, at position: LogPosition, bytes: UInt64, failure: String?)
}

/// The operations that a follower's replica offers for receiving a snapshot, and for installing or discarding the store
/// that holds it.
protocol SnapshotReceiving: HostedReplica {
    var needsResync: Bool { get }
    func acceptSender(_ replica: ReplicaID, at sender: NodeID) -> Bool
    func canInstallSnapshot(at position: LogPosition) -> Bool
    func installSnapshot(
        _ contents: StoreContents, from leader: ReplicaID, then completion: @escaping () -> Void)
        throws(DatabaseError)
    func discardSnapshot(in id: StoreID)
    func dropRecords(
        of membership: Membership, in id: StoreID, then completion: @escaping () -> Void)
        throws(DatabaseError)
}

extension GroupReplica: SnapshotSending, SnapshotReceiving {
    func acceptSender(_ replica: ReplicaID, at sender: NodeID) -> Bool {
        raft.acceptSender(replica, at: sender)
    }

    // MARK: Leader

    func logSnapshotStart(to target: ReplicaID, at index: LogIndex) {
        context.log.notice(
            "sending a snapshot",
            [LogField("group", group), LogField("to", target), LogField("index", index)])
    }

    func snapshotEnded(
        to target: ReplicaID, at position: LogPosition, bytes: UInt64, failure: String?
    ) {
        let succeeded = failure == nil
        (succeeded ? context.metrics.snapshotsSent : context.metrics.snapshotsNotSent).increment()
        context.log.notice(
            succeeded
                ? "snapshot received by the follower" : "snapshot transfer to the follower failed",
            [LogField("group", group), LogField("to", target), LogField("bytes", bytes)]
                + (failure.map { [LogField("reason", $0)] } ?? []), event: .snapshotSent)
        step(.snapshotSent(to: target, position: position, succeeded: succeeded))
        context.reportSoon()
    }

    // MARK: Follower

    /// Whether a snapshot at `position` may be installed: it must advance the replica or resynchronize it. The
    /// replica's log must not extend past `position`, as the later entries would be kept and may rely on
    /// slices ingested into the old store.
    func canInstallSnapshot(at position: LogPosition) -> Bool {
        let last = core.lastPosition
        if needsResync, position == last { return true }
        let keepsEntries = last.index > position.index && last.term >= position.term
        return core.needsSnapshot(at: position) && !keepsEntries
    }

    /// Deletes an abandoned snapshot's store, which must not have been installed or be named by a progress file.
    func discardSnapshot(in id: StoreID) {
        store.discard(id)
        services.maintenance.garbage.add(self)
        disk.reclaim(StorageLayout.range(id), of: store.engineKind, isAbandoned: true)
    }

    /// Switches to the store of a received snapshot. Once the switch is durable, tells the Raft core and calls
    /// `completion`.
    func installSnapshot(
        _ contents: StoreContents, from leader: ReplicaID, then completion: @escaping () -> Void
    ) throws(DatabaseError) {
        let (position, membership) = (contents.state.applied, contents.state.membership)
        try switchStore(to: contents) { [unowned self] in
            raft.backlog.skip(through: position.index)
            step(.snapshotInstalled(position: position, membership: membership, from: leader))
            completion()
            // In case the log brought the core this far meanwhile, so that it ignored the snapshot.
            step(.applied(store.state.applied.index))
            context.metrics.snapshotsReceived.increment()
            context.log.notice(
                "snapshot installed",
                [LogField("group", group), LogField("index", position.index)],
                event: .snapshotInstalled)
            raft.markDirty()
        }
        services.backup.capture?.didInstallSnapshot(of: backedUpGroup, at: position)
    }

    /// Drops the replica's records by switching to the empty store `id`. Once the switch is durable, calls `completion`
    /// and tells the Raft core.
    func dropRecords(
        of membership: Membership, in id: StoreID, then completion: @escaping () -> Void
    ) throws(DatabaseError) {
        let empty = StoreContents(id: id, state: GroupState(membership: membership))
        try switchStore(to: empty) { [unowned self] in
            completion()
            raft.backlog.removeAll()
            step(.recordsDropped(membership))
        }
    }

    /// Replaces the replica's store. `completion` runs once that is durable, unless the replica has stopped.
    private func switchStore(
        to contents: StoreContents, then completion: @escaping () -> Void
    ) throws(DatabaseError) {
        // This replica may have been elected meanwhile, and be sending snapshots of the old store.
        snapshots.willSwitchStore()
        shardTransfers.reset()
        let frozen = try handovers.frozenShard(alsoIn: contents.state)
        let retained = try handovers.rangesToRetain(beside: contents.state)
        try store.install(contents, keeping: frozen, retaining: retained)
        if !retained.isEmpty { watchRetainedRanges() }
        handovers.stopWaiting()
        writes.settledWrites = SettledWrites(isWhole: false)
        applier.mark = .zero
        store.isSwitching = true
        disk.checkpoint(store.engine) { [weak self] in
            guard let self, !isFailed else { return }
            store.isSwitching = false
            completion()
            services.maintenance.garbage.add(self)
        }
    }
}
