import KVBase

/// Deletes the records of removed shards and replicas, a bounded piece at a time, oldest first.
final class GarbageCollector {
    private var replicas: [any HostedReplica] = []
    private var removed: [RemovedReplica] = []

    var isEmpty: Bool { replicas.isEmpty && removed.isEmpty }

    /// Queues a replica whose store has garbage.
    func add(_ replica: any HostedReplica) {
        if !replicas.contains(where: { $0 === replica }) { replicas.append(replica) }
    }

    func add(_ rest: RemovedReplica) { removed.append(rest) }

    private func nextReplica() -> (any HostedReplica)? {
        while let first = replicas.first, first.isFailed || first.store.garbage.isEmpty {
            replicas.removeFirst()
        }
        return replicas.first.flatMap { $0.isInstallingSnapshot ? nil : $0 }
    }

    private func nextRemoved() -> RemovedReplica? {
        while let first = removed.first, first.disk.failure != nil || first.garbage.isEmpty {
            removed.removeFirst()
        }
        return removed.first
    }

    func removeAll() { (replicas, removed) = ([], []) }

    /// Deletes one bounded portion of the garbage of a removed replica, and one of a live replica. Call it every tick.
    /// While `isBackupRecovering` is true, the backup reads old engine views, so files must not be dropped under them.
    func step(isBackupRecovering: @autoclosure () -> Bool) {
        if let rest = nextRemoved() {
            do throws(DatabaseError) {
                if let range = try rest.collectGarbage() {
                    rest.disk.reclaim(
                        range, of: rest.engineKind, isAbandoned: !isBackupRecovering())
                }
            } catch {
                rest.disk.report(error)
            }
        }
        if let replica = nextReplica() {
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
