// The records of shards and replicas that are gone, deleted a bounded piece at a time.

import KVBase
import ShardCore
import StorageAPI

/// Whose records are to be deleted, the oldest first.
struct GarbageCollection {
    private var replicas: [GroupReplica] = []
    private var removed: [RemovedReplica] = []

    var isEmpty: Bool { replicas.isEmpty && removed.isEmpty }

    /// Its store has garbage.
    mutating func add(_ replica: GroupReplica) {
        if !replicas.contains(where: { $0 === replica }) { replicas.append(replica) }
    }

    mutating func add(_ rest: RemovedReplica) { removed.append(rest) }

    mutating func nextReplica() -> GroupReplica? {
        while let first = replicas.first, first.isFailed || first.store.garbage.isEmpty {
            replicas.removeFirst()
        }
        return replicas.first.flatMap { $0.isInstallingSnapshot ? nil : $0 }
    }

    mutating func nextRemoved() -> RemovedReplica? {
        while let first = removed.first, first.disk.failure != nil || first.garbage.isEmpty {
            removed.removeFirst()
        }
        return removed.first
    }
}

extension NodeServer {
    /// Called every tick.
    func collectGarbage() {
        if let rest = garbage.nextRemoved() {
            do throws(DatabaseError) {
                if let range = try rest.collectGarbage() {
                    rest.disk.reclaim(
                        range, of: rest.engineKind,
                        isAbandoned: capture?.keeper.isRecovering != true)
                }
            } catch {
                rest.disk.report(error)
            }
        }
        if let replica = garbage.nextReplica() {
            do throws(DatabaseError) {
                for range in try replica.store.collectGarbage() {
                    replica.disk.reclaim(range, of: replica.store.engineKind)
                }
            } catch {
                replica.disk.report(error)
            }
        }
    }
}
