// Creating and removing replicas.
//
// Removal: tombstone instead of catalog entry, in one batch -> engine durable -> removal in the log
// -> records deleted piece by piece. A crash before the engine was durable leaves the replica whole, and
// the controller repeats; a crash behind it leaves a log without catalog entry, which recovery removes.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Creates, recovers and removes the replicas of a node, in an order that survives a crash at any step.
final class ReplicaLifecycle {
    let context: NodeContext
    let replicas: GroupReplicas
    let disks: [Disk]
    let changes: EngineChanges
    let garbage: GarbageCollector
    let backup: BackupAgent
    private let controllers: ControllerLinks
    private let observer: (any NodeObserver)?
    let makeReplica: (Disk, ReplicaStore, RestoredState) -> GroupReplica
    var rollbackGuard = RollbackGuard()
    /// The groups whose replica is being created or removed. Further commands for them are ignored.
    private var creating: [GroupID] = []

    init(
        _ context: NodeContext, replicas: GroupReplicas, disks: [Disk], changes: EngineChanges,
        garbage: GarbageCollector, backup: BackupAgent, controllers: ControllerLinks,
        observer: (any NodeObserver)?,
        makeReplica: @escaping (Disk, ReplicaStore, RestoredState) -> GroupReplica
    ) {
        (self.context, self.replicas, self.disks) = (context, replicas, disks)
        (self.changes, self.garbage, self.backup) = (changes, garbage, backup)
        (self.controllers, self.observer, self.makeReplica) = (controllers, observer, makeReplica)
    }

    // MARK: Creating

    /// Creates a replica of a new group, whose members are known from the start.
    func createReplica(_ group: Group, _ id: ReplicaID, _ waiter: Waiter) throws(DatabaseError) {
        guard let placement = group.placements.first(where: { $0.replica == id }) else {
            throw DatabaseError(.refused, "replica \(id) is not assigned to this node")
        }
        // To log and engine a replica that follows no leader is a group of its own.
        let members = group.isRaftGroup ? group.placements : [placement]
        try create(group, placement, Membership(voters: members.map { Member($0) }), waiter)
    }

    /// Engine first, then log, each durable, then the replica exists. A crash in between leaves
    /// something that recovery discards and the controller's repetition replaces.
    func create(
        _ group: Group, _ placement: Placement, _ membership: Membership, _ waiter: Waiter
    ) throws(DatabaseError) {
        let id = placement.replica
        if let present = replicas[group.id] {
            guard present.id == id || !present.isFailed else {
                // The new one takes its place; the controller repeats.
                return removeStopped(present)
            }
            guard present.id == id else {
                throw DatabaseError(
                    .refused, "group \(group.id) already has replica \(present.id) on this node")
            }
            return controllers.finish(waiter, error: nil)
        }
        guard !creating.contains(group.id) else { return }
        guard placement.node == context.cluster.node,
            context.settings.dataDirectories.indices.contains(Int(placement.disk))
        else {
            throw DatabaseError(.refused, "replica \(id) is not assigned to this node")
        }
        guard let disk = disks.first(where: { $0.index == Int(placement.disk) }),
            disk.failure == nil
        else {
            let path = context.settings.dataDirectories[Int(placement.disk)]
            throw DatabaseError(.storageFailed, "disk \(path) failed")
        }
        guard !wasRemoved(group.id, id) else {
            throw DatabaseError(
                .fenced, "replica \(id) of group \(group.id) was removed from this node")
        }
        let engine = disk.engine(group.engine)
        let storeID = disk.allocateStore()
        let store = ReplicaStore(
            group.id, id, StoreContents(id: storeID, state: GroupState(membership: membership)),
            in: engine, group.engine, changes: changes,
            ranges: group.isRaftGroup ? nil : RangeStore(storeID, in: engine))
        do throws(DatabaseError) {
            try store.create()
        } catch {
            return disk.report(error)
        }
        creating.append(group.id)
        let replica = makeReplica(
            disk, store,
            RestoredState(
                hardState: HardState(), applied: LogPosition(), membership: membership,
                entries: [], compacted: LogPosition()))
        disk.checkpoint(store.engine) { [unowned self] in
            disk.stageCreation(group.id, id) { [unowned self] in
                creating.removeAll { $0 == group.id }
                replicas.add(replica)
                replica.didRegister()
                observer?.didCreate(replica)
                context.log.notice(
                    "replica created", [LogField("group", group.id), LogField("replica", id)])
                controllers.finish(waiter, error: nil)
            }
        }
    }

    // MARK: Removing

    func remove(
        _ group: GroupID, _ id: ReplicaID, because reason: String, _ waiter: Waiter
    ) throws(DatabaseError) {
        // The controller repeats the command, and gets its response once the earlier one has ended.
        guard !creating.contains(group) else { return }
        guard let replica = replicas[group], replica.id == id else {
            // Never created, or removed before: that stays so.
            return try writeTombstones(group, id, waiter)
        }
        guard replica.disk.failure == nil else {
            throw DatabaseError(
                .storageFailed,
                "cannot remove the replica: its disk \(replica.disk.path) failed")
        }
        // It is about to hand over, or to lose the majority of a group that is dissolved: what it took
        // is still to be answered. The controller repeats. A sole member has no successor to wait for.
        guard !replica.isLeader || replica.isFailed || replica.core.membership.all.count == 1
        else {
            throw DatabaseError(
                .refused, "cannot remove the replica: it is still the leader of its group")
        }
        guard !replica.handovers.delaysRemoval() else {
            throw DatabaseError(
                .refused, "cannot remove the replica yet: it is handing over a shard")
        }
        observer?.willRemove(replica)
        let store = replica.store
        var ranges = [StorageLayout.range(store.id)] + store.garbage
        for case let received? in [replica.pushedSnapshots?.store, replica.snapshots.store] {
            ranges.append(StorageLayout.range(received))
        }
        let rest = RemovedReplica(
            disk: replica.disk, engineKind: store.engineKind, group: group, replica: id,
            garbage: ranges)
        do throws(DatabaseError) {
            try rest.writeTombstone()
        } catch {
            // The controller repeats.
            return replica.disk.report(error)
        }
        creating.append(group)
        replicas.remove(replica)
        backup.didRemove(replica)
        replica.end(DatabaseError(.unavailable, "this replica of group \(group) was replaced"))
        replica.disk.releaseReserves()
        replica.disk.checkpoint(store.engine) { [unowned self] in
            replica.disk.log.stageRemoval(group: group)
            if !replica.isRaftGroup { RollbackGuard.didRemove(replica) }
            creating.removeAll { $0 == group }
            replica.snapshots.didRemoveReplica()
            garbage.add(rest)
            context.log.notice(
                "replica removed",
                [
                    LogField("group", group), LogField("replica", id),
                    LogField("reason", reason),
                ])
            controllers.finish(waiter, error: nil)
        }
        context.reportSoon()
    }

    /// The group went on without it, but may still need its data: it stays as it is and takes no part in
    /// anything, until the node is restarted. Only the controller knows why, and says so in `reason`.
    func setAside(
        _ group: GroupID, _ id: ReplicaID, because reason: String, _ waiter: Waiter
    ) {
        if let replica = replicas[group], replica.id == id, !replica.isFailed {
            context.log.warning(
                "obsolete replica stopped, its data kept on disk",
                [LogField("group", group), LogField("replica", id), LogField("reason", reason)])
            replica.setAside()
            context.reportSoon()
        }
        controllers.finish(waiter, error: nil)
    }

    /// Removes a stopped replica, so that its successor can be created on this node.
    private func removeStopped(_ replica: GroupReplica) {
        guard replica.disk.failure != nil else {
            try? remove(
                replica.group, replica.id, because: "the replica is being recreated", .noOne)
            return
        }
        // Should its disk come back after a restart.
        replicas.remove(replica)
        backup.didRemove(replica)
        try? writeTombstones(replica.group, replica.id, .noOne)
    }

    /// Puts tombstones for a replica that is not here, so that a late command does not create it. On every
    /// disk: any of them may be away when the one that the replica is on comes back.
    private func writeTombstones(_ group: GroupID, _ id: ReplicaID, _ waiter: Waiter)
        throws(DatabaseError)
    {
        let healthy = disks.filter { $0.failure == nil }
        guard !healthy.isEmpty else {
            throw DatabaseError(.storageFailed, "every disk of the node failed")
        }
        let lacking = healthy.filter { !$0.hasTombstone(group, id) }
        guard !lacking.isEmpty else { return controllers.finish(waiter, error: nil) }
        var left = lacking.count
        for disk in lacking {
            let rest = RemovedReplica(
                disk: disk, engineKind: .lsm, group: group, replica: id, garbage: [])
            do throws(DatabaseError) {
                try rest.writeTombstone()
            } catch {
                // The controller repeats.
                disk.report(error)
                continue
            }
            disk.checkpoint(rest.engine) { [unowned self] in
                left -= 1
                if left == 0 { controllers.finish(waiter, error: nil) }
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
