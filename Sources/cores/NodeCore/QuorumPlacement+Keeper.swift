// Which owner of a leaderless shard runs its keeper.

import KVBase
import QuorumCore

extension QuorumPlacement {
    /// Whether `replica` is the first owner that is up. All nodes must use the same order, so it depends on the level.
    public func isKeeper(_ replica: ReplicaID, at level: FormatVersion, isUp: (ReplicaID) -> Bool)
        -> Bool
    {
        var order = owners
        // The owner that is being replaced may have stopped on a node that is up.
        if level >= .sixth {
            let stays = { (owner: ReplicaID) in sets.allSatisfy { $0.contains(owner) } }
            order = order.filter(stays) + order.filter { !stays($0) }
        }
        guard let position = order.firstIndex(of: replica) else { return false }
        return !order[..<position].contains(where: isUp)
    }
}
