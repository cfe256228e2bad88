import KVBase
import NodeCore
import ShardCore

/// The shards that one program uses, as its leader owns them now. Only a transaction on a split `_keys` has more than
/// one. They belong to one table, which is partitioned by key range.
struct ProgramShards {
    /// The shard to which the program was sent, and for which its result is logged.
    let main: OwnedShard
    /// The other shards, in the order of their ranges.
    let others: [OwnedShard]

    /// Throws unless `others` is empty, or all shards belong to one table that is partitioned by key range.
    init(main: OwnedShard, others: [OwnedShard] = []) throws(DatabaseError) {
        self.main = main
        guard !others.isEmpty else {
            self.others = []
            return
        }
        guard case .range = main.partitioning,
            others.allSatisfy({ $0.shard.table == main.shard.table })
        else {
            throw DatabaseError(
                .invalidRequest, "protocol error: the shards of a program must divide one key range"
            )
        }
        self.others = others.sorted { compareBytes($0.shard.range.start, $1.shard.range.start) < 0 }
    }

    var all: [OwnedShard] { [main] + others }

    var isImporting: Bool { main.isImporting || others.contains(where: \.isImporting) }

    /// Returns the shard with this ID, or `main` if there is none.
    subscript(id: ShardID) -> OwnedShard { others.first { $0.shard.id == id } ?? main }

    /// Returns the shard that holds `key`, or `main` if none does.
    func shard(of key: Bytes) -> OwnedShard {
        let end = others.partitioningIndex { compareBytes($0.shard.range.start, key) > 0 }
        return end > 0 && others[end - 1].shard.range.contains(key) ? others[end - 1] : main
    }
}
