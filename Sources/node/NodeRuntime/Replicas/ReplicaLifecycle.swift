// Removal: replace the catalog entry with a tombstone in one batch, checkpoint the engine, log the removal, and delete
// the records in pieces. A crash before the checkpoint leaves the replica whole, and the controller repeats the
// command; a crash after it leaves a log without a catalog entry, which recovery removes.

import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Creates, recovers and removes the replicas of a node, in an order that survives a crash at any step.
final class ReplicaLifecycle {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let disks: [Disk]
    private let changes: EngineChanges
    private let garbage: GarbageCollector
    private let backup: BackupAgent
    private let controllers: ControllerLinks
    private let observer: (any NodeObserver)?
    private let makeReplica: (Disk, ReplicaStore, RestoredState) -> GroupReplica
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
        // A replica of a quorum table is the only member of its own log.
        let members = group.isRaftGroup ? group.placements : [placement]
        try create(group, placement, Membership(voters: members.map { Member($0) }), waiter)
    }

    /// Creates a replica: durably in the engine first, then in the log, and only then starts it. After a crash in
    /// between, recovery discards the partial replica and the controller repeats the command.
    func create(
        _ group: Group, _ placement: Placement, _ membership: Membership, _ waiter: Waiter
    ) throws(DatabaseError) {
        let id = placement.replica
        if let present = replicas[group.id] {
            guard present.id == id || !present.isFailed || present.raft.hasDiverged else {
                // Remove the stopped replica. The controller's next attempt creates the new one.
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
            // The replica was never created or is already removed. Tombstones prevent a late creation.
            return try writeTombstones(group, id, waiter)
        }
        guard replica.disk.failure == nil else {
            throw DatabaseError(
                .storageFailed,
                "cannot remove the replica: its disk \(replica.disk.path) failed")
        }
        // A leader is about to hand over, or to lose the majority of a dissolved group, and must first answer the
        // requests that it accepted. The controller retries. A sole member has no successor to wait for.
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
        if let received = replica.snapshots.store { ranges.append(StorageLayout.range(received)) }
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
            if !replica.isRaftGroup { NodeWitness.didRemove(owner: replica) }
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

    /// Stops a replica that its group has replaced, but keeps its data, which may still be needed. It stays stopped
    /// until the node restarts. `reason` is the controller's explanation, for the log.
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
        // Tombstones on the other disks keep it removed if its disk works again after a restart.
        replicas.remove(replica)
        backup.didRemove(replica)
        try? writeTombstones(replica.group, replica.id, .noOne)
    }

    /// Writes tombstones for a replica that is not running here, so that a late command does not create it. Every
    /// healthy disk gets one, because any of them may be unavailable when the replica's own disk comes back.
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

    /// Whether any healthy disk has a tombstone for the replica.
    private func wasRemoved(_ group: GroupID, _ id: ReplicaID) -> Bool {
        disks.contains { $0.failure == nil && $0.hasTombstone(group, id) }
    }

    /// Resumes deleting the records of removed replicas, where an earlier process did not finish.
    private func recoverRemoved(on disk: Disk) throws(DatabaseError) {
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

    /// Recovers, at startup, every replica that both the log and an engine's catalog know. A replica that only one of
    /// them knows was being created or removed when the node died, and the controller repeats that command.
    func recoverReplicas() throws(DatabaseError) {
        var found: [(replica: any HostedReplica, source: SpanSource)] = []
        for disk in disks {
            do throws(DatabaseError) {
                try recoverReplicas(on: disk, &found)
            } catch {
                guard disks.count > 1, error.costsADisk else { throw error }
                disk.fail(error)
            }
        }
        backup.recover(found.filter { $0.replica.disk.failure == nil })
    }

    private func recoverReplicas(
        on disk: Disk, _ found: inout [(replica: any HostedReplica, source: SpanSource)]
    ) throws(DatabaseError) {
        var stores: [(group: GroupID, replica: ReplicaID, store: StoreID, kind: EngineKind)] = []
        var snapshots: [StoreID: (store: StoreID, progress: SnapshotPullProgress)] = [:]
        for kind in EngineKind.allCases {
            let catalog = StoreCatalog(engine: disk.engine(kind))
            guard let entries = try catalog.replicas() else {
                throw DatabaseError(
                    .storageFailed, "the replica catalog in \(disk.path) is damaged")
            }
            for entry in entries {
                disk.reserveStores(through: entry.store)
                stores.append((entry.group, entry.replica, entry.store, kind))
                let file = SnapshotProgressFile(
                    entry.group, entry.replica, disk: disk.path, engine: kind)
                snapshots[entry.store] = try file.recover(besides: entry.store)
            }
            let filled = entries.compactMap { snapshots[$0.store]?.store }
            for store in filled { disk.reserveStores(through: store) }
            try clearStores(of: catalog, on: disk, but: entries.map(\.store) + filled)
        }
        try recoverRemoved(on: disk)
        for recovered in disk.takeRecovered() {
            guard
                let entry = stores.first(where: {
                    $0.group == recovered.group && $0.replica == recovered.replica
                })
            else {
                try forget(recovered, on: disk)
                continue
            }
            guard !wasRemoved(recovered.group, recovered.replica) else {
                // It was removed while this disk was unavailable, so the tombstone is on another disk.
                let held = [entry.store, snapshots[entry.store]?.store].compactMap { $0 }
                let rest = RemovedReplica(
                    disk: disk, engineKind: entry.kind, group: recovered.group,
                    replica: recovered.replica, garbage: held.map { StorageLayout.range($0) })
                try rest.writeTombstone()
                try rest.engine.checkpoint()
                disk.log.stageRemoval(group: recovered.group)
                garbage.add(rest)
                continue
            }
            let replica = try recover(recovered, on: disk, store: entry.store, kind: entry.kind)
            replicas.add(replica)
            replica.didRegister()
            replica.snapshots.recover(snapshots[entry.store])
            if backup.capture != nil {
                found.append((replica, SpanSource(recovered, replica.store)))
            }
        }
    }

    /// Removes from the log a replica that no engine has. Usually it was being removed, and has a tombstone. Otherwise
    /// the engine is older than the log: a replica without votes or entries may be created again by the controller, and
    /// any other gets a tombstone, since its votes and acknowledgements are lost.
    private func forget(_ recovered: RecoveredGroup, on disk: Disk) throws(DatabaseError) {
        disk.log.stageRemoval(group: recovered.group)
        guard recovered.hardState != HardState() || recovered.last != LogPosition(),
            !wasRemoved(recovered.group, recovered.replica)
        else { return }
        context.log.error(
            "a replica is missing: the storage engine was restored from a copy that does not contain it",
            [LogField("group", recovered.group), LogField("path", disk.path)],
            event: .replicaStopped)
        let rest = RemovedReplica(
            disk: disk, engineKind: .lsm, group: recovered.group, replica: recovered.replica,
            garbage: [])
        try rest.writeTombstone()
        try rest.engine.checkpoint()
    }

    /// Deletes the records of all stores except `known`; they are left by snapshots that cannot be resumed. Their ids
    /// may be allocated again after the next start, so nothing may be left in them.
    private func clearStores(
        of catalog: StoreCatalog, on disk: Disk, but known: [StoreID]
    ) throws(DatabaseError) {
        let stores = try catalog.stores()
        for store in stores { disk.reserveStores(through: store) }
        let strays = stores.filter { !known.contains($0) }
        for store in strays {
            context.log.notice(
                "deleting orphaned data that belongs to no replica",
                [LogField("path", disk.path), LogField("store", store)])
        }
        try catalog.clear(strays)
    }

    private func recover(
        _ recovered: RecoveredGroup, on disk: Disk, store id: StoreID, kind: EngineKind
    ) throws(DatabaseError) -> GroupReplica {
        guard
            let store = try ReplicaStore(
                recovered.group, recovered.replica, recovering: id, in: disk.engine(kind), kind,
                changes: changes)
        else {
            throw DatabaseError(
                .storageFailed,
                "\(disk.path): corrupt data directory: the stored state of group \(recovered.group) is missing"
            )
        }
        let applied = store.state.applied
        var restored = RestoredState(
            hardState: recovered.hardState, applied: applied, membership: store.state.membership,
            entries: recovered.entries, compacted: recovered.compacted,
            owed: try store.owedPosition())
        let isAlone = restored.membership.all.map(\.replica) == [recovered.replica]
        var obstacle: String?
        let snapshot = try store.snapshotPosition()
        let restart = Restart(of: restored, snapshot: snapshot ?? applied)
        if snapshot == nil {
            // The store has no snapshot position recorded, but may have begun with a snapshot. Record one now.
            try store.recordSnapshot(at: restart == .snapshotTaken ? applied : LogPosition())
        }
        switch restart {
        case .whole, .snapshotTaken: break
        case .engineBehind where isAlone:
            obstacle =
                "its storage engine is older than its log, and no other replica has the missing writes"
        case .engineBehind:
            context.log.error(
                "the storage engine is older than the log: the replica will catch up from its peers",
                [
                    LogField("group", recovered.group), LogField("path", disk.path),
                    LogField("engine", applied.index), LogField("log", restored.last.index),
                ])
            restored.discardLog()
            if let owed = restored.owed {
                try store.recordOwed(owed)
                try store.engine.checkpoint()
            }
        case .logBehind where isAlone && store.ranges == nil:
            // No other replica can have a longer log.
            context.log.warning(
                "the log is older than the storage engine: the replica resumes from the engine's state",
                [LogField("group", recovered.group), LogField("path", disk.path)])
        case .logBehind:
            obstacle =
                "its log is older than its engine: its votes and acknowledgements may be lost"
        case .unreadable(let index):
            obstacle = "entry \(index) of its log has an unknown membership format"
        }
        if obstacle != nil {
            restored.entries = []
            restored.compacted = applied
        }
        let replica = makeReplica(disk, store, restored)
        for range in store.garbage { disk.reserveStores(of: range) }
        if !store.garbage.isEmpty { garbage.add(replica) }
        if let obstacle { replica.stop(because: obstacle) }
        return replica
    }
}

extension Disk {
    fileprivate func hasTombstone(_ group: GroupID, _ replica: ReplicaID) -> Bool {
        allEngines.contains { StoreCatalog(engine: $0).hasTombstone(group, replica) }
    }

    /// Prevents reuse of the id of the store that contains `range`, whose records are still to be deleted.
    func reserveStores(of range: KeyRange) {
        if let store = range.start.withUnsafeBytes({ StorageLayout.store(of: $0) }) {
            reserveStores(through: store)
        }
    }
}
