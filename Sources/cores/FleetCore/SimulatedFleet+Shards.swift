// What simulated groups do about shards: they cut, hand over, copy and compare them.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    mutating func carryOut(
        _ command: ShardCommand, in id: GroupID
    ) -> (error: DatabaseError?, floor: Sequencer) {
        guard groups[id]?.leader != ReplicaID.none, hasMajority(id) else {
            return (DatabaseError(.notLeader, "group \(id) has no leader"), .zero)
        }
        var index = LogIndex.none
        groups.update(id) { index = $0.log() }
        traffic?.apply(command)
        switch command {
        case .fence:
            return (nil, Sequencer(time: index.rawValue, counter: 0, node: NodeID(1)))
        case .activate(let shard, _, let source, _):
            guard source != .none, shardCopies[shard.id]?.epoch != shard.epoch else { break }
            let copy = copy(
                traffic?.bytes(of: shard.id) ?? 0, at: paces.shard,
                receivers: groups[id]?.voters.count ?? 1)
            shardCopies.set(
                ShardCopy(shard: shard.id, epoch: shard.epoch, group: id, copy: copy),
                for: shard.id)
        case .restore(let shard, _, _):
            // As on nodes that have no place for backups: the operation waits, and clients do not know the table.
            shardCopies.set(
                ShardCopy(shard: shard.id, epoch: shard.epoch, group: id, copy: .never),
                for: shard.id)
        case .finish(let shard, _): shardCopies.remove(shard)
        case .verify(let shard, let epoch):
            let digest = ShardDigest(
                group: id, replica: .none, shard: shard, epoch: epoch, index: index, digest: 1,
                records: traffic?.records(of: shard) ?? 0)
            groups.update(id) { $0.keep(digest) }
        case .split, .merge, .advance, .release, .decline, .adopt, .raiseEpoch: break
        }
        return (nil, .zero)
    }

    /// The answer to `tellShards`. These groups lose nothing when they are revived.
    func shards(askedBy action: NodeCommand.Action) -> [ShardHolding]? {
        guard case .tellShards(let group) = action else { return nil }
        return controller.shards.elements.filter { $0.group == group }.map {
            ShardHolding(shard: $0, partitioning: .range, standing: .owned)
        }
    }
}
