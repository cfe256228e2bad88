// What a node finds on its disks when it starts.

import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import Threads

extension ReplicaLifecycle {
    /// Brings back every replica that both the log and an engine's catalog know. A replica known to
    /// one alone was being created or removed when the node died; the controller repeats that.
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

    /// Gives each replica the log position that the controller remembers of it. A replica that lacks entries records that
    /// durably.
    func remindReplicas(_ reminders: Reminders) {
        for replica in replicas.owners { rollbackGuard.verify(replica, with: reminders) }
        for replica in replicas.elements where replica.isRaftGroup {
            let before = replica.core.owed
            replica.step(reminders.event(for: replica.id))
            guard let owed = replica.core.owed, owed != before else { continue }
            context.log.error(
                "the disk was rolled back to an older state: the replica will catch up from its peers",
                [
                    LogField("group", replica.group), LogField("path", replica.disk.path),
                    LogField("log", replica.core.lastPosition.index),
                    LogField("had", owed.index),
                ])
            do throws(DatabaseError) {
                try replica.store.recordOwed(owed)
                replica.disk.checkpoint(replica.store.engine) {}
            } catch {
                replica.disk.report(error)
            }
        }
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
                // While this disk was away: another one has the tombstone.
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

    /// A replica that the log has and no engine: it was being removed. Without a tombstone the engine is
    /// older than the log and does not know it yet. One that has promised nothing is created again by the
    /// controller; another must not be, since nothing here tells any more what it promised.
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

    /// Empties the stores that no replica has: of interrupted snapshots that cannot be
    /// resumed. Their numbers may be handed out again after the next start, so nothing may be left in
    /// them.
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
            // There may have been one. From now on it is known.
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
            restored.oweLog()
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
        if let obstacle {
            replica.stop(because: obstacle)
        } else if !replica.isRaftGroup {
            rollbackGuard.didRecover(replica)
        }
        return replica
    }
}
