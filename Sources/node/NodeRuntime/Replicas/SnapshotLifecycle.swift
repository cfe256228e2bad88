// How a snapshot starts, ends and is installed, whether it is pulled (`ReplicaFills`) or pushed (`SnapshotSender`).

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

extension GroupReplica {
    // MARK: Leader

    func startSnapshot(to target: ReplicaID) {
        guard snapshotSenders[target] == nil else { return }
        if node.level >= .bulkTransfers {
            fills.start(for: target)
        } else {
            pushSnapshot(to: target)
        }
    }

    func logSnapshotStart(to target: ReplicaID, at index: LogIndex) {
        node.log.notice(
            "sending a snapshot",
            [LogField("group", group), LogField("to", target), LogField("index", index)])
    }

    func snapshotEnded(
        to target: ReplicaID, at position: LogPosition, bytes: UInt64, failure: String?
    ) {
        let succeeded = failure == nil
        (succeeded ? node.metrics.snapshotsSent : node.metrics.snapshotsNotSent).increment()
        node.log.notice(
            succeeded
                ? "snapshot received by the follower" : "snapshot transfer to the follower failed",
            [LogField("group", group), LogField("to", target), LogField("bytes", bytes)]
                + (failure.map { [LogField("reason", $0)] } ?? []), event: .snapshotSent)
        step(.snapshotSent(to: target, position: position, succeeded: succeeded))
        node.controllers.reportSoon()
    }

    // MARK: Follower

    /// The engine is being made durable with a new store: nothing may be applied or served.
    var isInstallingSnapshot: Bool { store.isSwitching }

    /// Not if the log reaches beyond the snapshot: those entries would stay, and may rely on slices in the old store.
    func canInstallSnapshot(at position: LogPosition) -> Bool {
        let last = core.lastPosition
        if needsResync, position == last { return true }
        let keepsEntries = last.index > position.index && last.term >= position.term
        return core.needsSnapshot(at: position) && !(keepsEntries && node.level >= .bulkTransfers)
    }

    /// Precondition: the store was never installed, and no progress file names it.
    func discardSnapshot(in id: StoreID) {
        store.discard(id)
        node.garbage.add(self)
        disk.reclaim(StorageLayout.range(id), of: store.engineKind, isAbandoned: true)
    }

    /// Switches to the received store, makes it durable, then tells the core.
    func installSnapshot(
        _ contents: StoreContents, from leader: ReplicaID, then completion: @escaping () -> Void
    ) throws(DatabaseError) {
        let (position, membership) = (contents.state.applied, contents.state.membership)
        try switchStore(to: contents) { [unowned self] in
            backlog.skip(through: position.index)
            step(.snapshotInstalled(position: position, membership: membership, from: leader))
            completion()
            // In case the log brought the core this far meanwhile, so that it ignored the snapshot.
            step(.applied(store.state.applied.index))
            node.metrics.snapshotsReceived.increment()
            node.log.notice(
                "snapshot installed",
                [LogField("group", group), LogField("index", position.index)],
                event: .snapshotInstalled)
            markDirty()
        }
    }

    /// `completion` runs once the switch is durable, unless the replica has ended.
    func switchStore(
        to contents: StoreContents, then completion: @escaping () -> Void
    ) throws(DatabaseError) {
        // It may have been elected meanwhile: what it sends is of the store that goes.
        for (_, sender) in snapshotSenders.sortedByKey {
            snapshotEnded(
                sender,
                failure: "cannot send a snapshot: this replica is itself installing a snapshot")
        }
        fills.willSwitchStore()
        shardTransfers.reset()
        try store.install(contents, keeping: try handovers.frozenShard(alsoIn: contents.state))
        handovers.stopWaiting()
        settledWrites = SettledWrites(isWhole: false)
        mark = .zero
        store.isSwitching = true
        disk.checkpoint(store.engine) { [weak self] in
            guard let self, !isFailed else { return }
            store.isSwitching = false
            completion()
            node.garbage.add(self)
        }
    }
}
