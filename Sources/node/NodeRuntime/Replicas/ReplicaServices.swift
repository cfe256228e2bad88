import KVBase
import NodeCore
import ShardCore

/// The components that all replicas of a node share. A `GroupReplica` passes each of its own components the few that it
/// needs.
struct ReplicaServices {
    let context: NodeContext
    let replicas: GroupReplicas
    let intake: RequestIntake
    let controllers: ControllerLinks
    let turns: TurnQueue
    let ticker: Ticker
    let leaderNotices: LeaderNotices
    let diskSupervisor: DiskSupervisor
    let maintenance: Maintenance
    let backup: BackupAgent
    let archiveReads: ArchiveReads
    let transfers: Transfers
    let shardReads: ShardReadServer
    let programWorkers: ProgramWorkers
    let observer: (any NodeObserver)?

    /// Updates the node's load figures, size reports and backup pages after an applied command has changed a shard, and
    /// reclaims the disk space of a flushed shard.
    func didApply(_ applied: EngineChanges.Applied, at replica: GroupReplica) {
        let (group, store) = (replica.group, replica.store)
        if applied.changedCount, case .shard(let command) = applied.command {
            switch command {
            case .split(let shard, _, let key, let right):
                intake.costs.load.split(shard, at: key, into: right)
            case .merge(let shard, _, let right, _): intake.costs.load.merge(shard, with: right)
            default: break
            }
        }
        if replica.isLeader, case .shard(let command) = applied.command {
            switch command {
            case .fence(let shard, _, _):
                intake.costs.load.didHandOver(shard, from: group)
                maintenance.sizes.publishSize(ofFenced: shard, in: replica)
            case .activate(let shard, _, _, _), .takeOver(let shard, _, _, _):
                intake.costs.load.didAcquire(shard.id, to: group, now: context.now)
            default: break
            }
        }
        if let flushed = applied.effect.flushed {
            replica.disk.reclaim(store.range(of: flushed), of: store.engineKind)
        }
        if let absorbed = applied.effect.absorbed {
            maintenance.sizes.forget(absorbed, through: Epoch(UInt32.max))
        }
        if let restored = applied.effect.restored?.shard {
            backup.pages?.renew(restored.range, of: restored.table, in: group)
        }
        if let removed = applied.effect.garbage {
            maintenance.sizes.forget(removed.shard.id, through: removed.shard.epoch)
        }
    }

    /// Starts the shard digest that an applied command asks for, if any. On failure the controller asks again.
    func startDigest(for applied: EngineChanges.Applied, at replica: GroupReplica) {
        guard let owned = applied.effect.verified else { return }
        let inspects = if case .shard(.inspect) = applied.command { true } else { false }
        do throws(DatabaseError) {
            try maintenance.digests.start(owned, of: replica, checksCollections: inspects)
        } catch {
            replica.disk.report(error)
        }
    }
}
