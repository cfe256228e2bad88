// Findings about databases. Both are notices: either state may be what the operator wants.

import HealthCore
import KVBase
import ShardCore

extension Finding {
    static func splitKeyspace(_ shards: [Shard]) -> Finding? {
        guard shards.count > 1, let first = shards.first(where: { $0.range.start.isEmpty }) else {
            return nil
        }
        let groups = Set(shards.map(\.group)).count
        return Finding(
            .keyspaceSplit, .notice, about: [.table(Table.keyspace)],
            text: "table \(Table.keyspace) is split into \(shards.count) shards"
                + (groups > 1
                    ? " in \(groups) groups: transactions, RENAME and MSETNX fail across groups"
                    : ": MSET, MGET and DEL are atomic only within one shard")
                + "; scripts and blocking pops need their keys in one shard, and collections are limited to 1 MiB",
            advice:
                "if applications need these, leave split.keys off and repeat until one shard is left: kvctl shard merge \(first.id)"
        )
    }

    static func outgrownKeyspace(_ database: DatabaseID, _ excess: String) -> Finding {
        Finding(
            .keyspaceOutgrown, .notice, about: [.table(database.tableName)],
            text: "table \(database.tableName) has \(excess), and is not split automatically",
            advice: "raise that limit if the nodes have capacity; "
                + (database.hasTables
                    ? "to see what a split would break: "
                        + Shell.kvctl("split", Table.keyspace, flags: ["--dry-run"])
                    : "or, if kvctl database list shows it as shardable, copy its keys to a sharded database: kvctl debug runbook RK054")
        )
    }
}
