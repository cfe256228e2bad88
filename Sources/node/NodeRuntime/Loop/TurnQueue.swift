import EventLoop
import KVBase

/// Queues the replicas that have something to propose or apply in this turn or the next. It stores group IDs, so that a
/// replica's components can queue it without a reference to the replica.
final class TurnQueue {
    private let loop: EventLoop
    private let replicas: GroupReplicas
    @exclusivity(unchecked) private var dirty: [GroupID] = []
    /// The groups that have more work than fits in this turn.
    private var postponed: [GroupID] = []

    init(_ loop: EventLoop, replicas: GroupReplicas) {
        (self.loop, self.replicas) = (loop, replicas)
    }

    var isEmpty: Bool { dirty.isEmpty }

    /// Queues the group for the end of this turn. Only `RaftDriver.markDirty` calls this, so no group is queued twice.
    func add(_ group: GroupID) { dirty.append(group) }

    /// Empties the queue, and returns its replicas except for those that were removed meanwhile.
    func removeAll() -> [GroupReplica] {
        defer { dirty.removeAll(keepingCapacity: true) }
        return dirty.compactMap { replicas[$0] }
    }

    /// Lets a replica continue in the next turn, after whatever else has arrived.
    func postpone(_ group: GroupID) {
        if postponed.isEmpty {
            loop.schedule(after: .zero) { [unowned self] in
                var batch = exchange(&postponed, with: [])
                // They take turns at being first, since the first may use up the time that they share.
                batch.append(batch.removeFirst())
                let others = removeAll()
                for replica in others { replica.raft.isDirty = false }
                for group in batch { replicas[group]?.resumeApplying() }
                for replica in others { replica.raft.markDirty() }
            }
        }
        if !postponed.contains(group) { postponed.append(group) }
    }
}
