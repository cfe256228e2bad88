// Which owner of a quorum shard runs its anti-entropy worker.

import KVBase
import QuorumCore

extension QuorumPlacement {
    /// Returns whether `replica` should run the shard's anti-entropy worker, which it does if it is the first owner
    /// that is up. All nodes must order the owners alike.
    public func runsAntiEntropy(_ replica: ReplicaID, isUp: (ReplicaID) -> Bool) -> Bool {
        let order = workerOrder
        guard let position = order.firstIndex(of: replica) else { return false }
        return !order[..<position].contains(where: isUp)
    }

    /// Returns whether `replica`, which has taken over anti-entropy from a silent worker, must stop when it hears from
    /// the worker on `rival`. Of two owners that took over at the same time, exactly one stops.
    public func worker(_ replica: ReplicaID, yieldsTo rival: ReplicaID) -> Bool {
        workerOrder.first { $0 == replica || $0 == rival } != replica
    }

    /// Returns how long `replica` waits without a request from an anti-entropy worker before it runs one itself. The
    /// first owner may have stopped on a node that is up.
    ///
    /// Owners hear nothing between two rounds, but a joining owner gets requests throughout its copy, so it can tell
    /// much sooner. It must not wait long, because the group cannot be repaired until the copy ends.
    public func takeOverDelay(of replica: ReplicaID) -> Nanoseconds {
        replica == joiningOwner ? .seconds(30) : .seconds(300)
    }

    private var workerOrder: [ReplicaID] {
        // The owner that is being replaced may have stopped on a node that is up.
        let stays = { (owner: ReplicaID) in sets.allSatisfy { $0.contains(owner) } }
        return owners.filter(stays) + owners.filter { !stays($0) }
    }
}
