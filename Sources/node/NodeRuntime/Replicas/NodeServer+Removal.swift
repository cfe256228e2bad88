// Removing a replica whose place in its group was taken by another, or whose group is dissolved.
//
// Order: tombstone instead of catalog entry, in one batch -> engine durable -> removal in the log
// -> records deleted piece by piece. A crash before the engine was durable leaves the replica whole, and
// the controller repeats; a crash behind it leaves a log without catalog entry, which recovery removes.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

extension NodeServer {
    func remove(
        _ group: GroupID, _ id: ReplicaID, because reason: String, _ waiter: Waiter
    ) {
        // Its repetition is answered when it is through.
        guard !creating.contains(group) else { return }
        guard let replica = replicas[group], replica.id == id else {
            // Never created, or removed before: that stays so.
            bury(group, id, waiter)
            return
        }
        guard replica.disk.failure == nil else {
            finishCommand(
                waiter,
                error: DatabaseError(
                    .storageFailed,
                    "cannot remove the replica: its disk \(replica.disk.path) failed")
            )
            return
        }
        // It is about to hand over, or to lose the majority of a group that is dissolved: what it took
        // is still to be answered. The controller repeats. One that is alone has nobody to wait for.
        guard !replica.isLeader || replica.isFailed || replica.core.membership.all.count == 1
        else {
            finishCommand(
                waiter,
                error: DatabaseError(
                    .refused, "cannot remove the replica: it is still the leader of its group"))
            return
        }
        guard !replica.handovers.delaysRemoval() else {
            return finishCommand(
                waiter,
                error: DatabaseError(
                    .refused, "cannot remove the replica yet: it is handing over a shard"))
        }
        observer?.willRemove(replica)
        let store = replica.store
        var ranges = [StorageLayout.range(store.id)] + store.garbage
        for case let received? in [replica.snapshotReceiver?.store, replica.fills.store] {
            ranges.append(StorageLayout.range(received))
        }
        let rest = RemovedReplica(
            disk: replica.disk, engineKind: store.engineKind, group: group, replica: id,
            garbage: ranges)
        do throws(DatabaseError) {
            try rest.strikeOut()
        } catch {
            // The controller repeats.
            return replica.disk.report(error)
        }
        creating.append(group)
        replicas.remove(group)
        self.ranges.remove(id)
        capture?.forget(replica.backedUpGroup)
        replica.end(DatabaseError(.unavailable, "this replica of group \(group) was replaced"))
        replica.disk.makeRoomForDeletion()
        replica.disk.checkpoint(store.engine) { [unowned self] in
            replica.disk.log.stageRemoval(group: group)
            if !replica.isLed { RollbackGuard.didRemove(replica) }
            creating.removeAll { $0 == group }
            replica.fills.didRemoveReplica()
            garbage.add(rest)
            log.notice(
                "replica removed",
                [
                    LogField("group", group), LogField("replica", id),
                    LogField("reason", reason),
                ])
            finishCommand(waiter, error: nil)
        }
        controllers.reportSoon()
    }

    /// The group went on without it, but may still need its data: it stays as it is and takes no part in
    /// anything, until the node is restarted. Only the controller knows why, and says so in `reason`.
    func setAside(
        _ group: GroupID, _ id: ReplicaID, because reason: String, _ waiter: Waiter
    ) {
        if let replica = replicas[group], replica.id == id, !replica.isFailed {
            log.warning(
                "obsolete replica stopped, its data kept on disk",
                [LogField("group", group), LogField("replica", id), LogField("reason", reason)])
            replica.setAside()
            controllers.reportSoon()
        }
        finishCommand(waiter, error: nil)
    }

    /// A replica that stopped makes room for its successor on this node.
    func giveWay(_ replica: GroupReplica) {
        guard replica.disk.failure != nil else {
            return remove(
                replica.group, replica.id, because: "the replica is being recreated", .noOne)
        }
        // Should its disk come back after a restart.
        replicas.remove(replica.group)
        ranges.remove(replica.id)
        capture?.forget(replica.backedUpGroup)
        bury(replica.group, replica.id, .noOne)
    }

    /// Puts tombstones for a replica that is not here, so that a late command does not create it. On every
    /// disk: any of them may be away when the one that the replica is on comes back.
    private func bury(_ group: GroupID, _ id: ReplicaID, _ waiter: Waiter) {
        let healthy = disks.filter { $0.failure == nil }
        guard !healthy.isEmpty else {
            return finishCommand(
                waiter, error: DatabaseError(.storageFailed, "every disk of the node failed"))
        }
        let lacking = healthy.filter { !$0.hasTombstone(group, id) }
        guard !lacking.isEmpty else { return finishCommand(waiter, error: nil) }
        var left = lacking.count
        for disk in lacking {
            let rest = RemovedReplica(
                disk: disk, engineKind: .lsm, group: group, replica: id, garbage: [])
            do throws(DatabaseError) {
                try rest.strikeOut()
            } catch {
                // The controller repeats.
                disk.report(error)
                continue
            }
            disk.checkpoint(rest.engine) { [unowned self] in
                left -= 1
                if left == 0 { finishCommand(waiter, error: nil) }
            }
        }
    }

    /// Whether a tombstone of the replica stands on any disk.
    func wasRemoved(_ group: GroupID, _ id: ReplicaID) -> Bool {
        disks.contains { $0.failure == nil && $0.hasTombstone(group, id) }
    }

    /// Takes up deletions that an earlier process did not finish.
    func recoverRemoved(on disk: Disk) throws(DatabaseError) {
        for kind in EngineKind.allCases {
            for (group, replica, left) in try StoreCatalog(engine: disk.engine(kind)).removed() {
                for range in left { disk.reserveStores(of: range) }
                garbage.add(
                    RemovedReplica(
                        disk: disk, engineKind: kind, group: group, replica: replica, garbage: left)
                )
            }
        }
    }
}

extension Disk {
    fileprivate func hasTombstone(_ group: GroupID, _ replica: ReplicaID) -> Bool {
        allEngines.contains { StoreCatalog(engine: $0).hasTombstone(group, replica) }
    }

    /// The store of a range that waits for its deletion is not handed out again.
    func reserveStores(of range: KeyRange) {
        if let store = range.start.withUnsafeBytes({ StorageLayout.store(of: $0) }) {
            reserveStores(through: store)
        }
    }
}
