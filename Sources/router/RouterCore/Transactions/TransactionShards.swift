import KVBase
import LeaderCommands
import ShardCore

/// The shards of a database that hold the keys of a transaction's program, in the order of their first use.
struct TransactionShards {
    /// A shard as the map showed it at its first use, and the key that an error names for it.
    private(set) var uses: [(key: Bytes, route: ClusterMap.Route)] = []
    private var ids: Set<ShardID> = []

    /// The shards after the first, which is where the program is sent.
    var others: [Program.Shard] {
        uses.dropFirst().map { Program.Shard(id: $1.location.shard, epoch: $1.location.epoch) }
    }

    mutating func add(_ key: UnsafeRawBufferPointer, at route: ClusterMap.Route) {
        if let first = uses.first {
            let shard = route.location.shard
            guard shard != first.route.location.shard, ids.insert(shard).inserted else { return }
        }
        uses.append((Bytes(key), route))
    }
}
