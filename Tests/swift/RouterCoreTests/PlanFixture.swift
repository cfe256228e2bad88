// Maps with several tables, and plans over them.

import KVBase
import ShardCore

@testable import RouterCore

/// Tables are numbered from 1. Shard `10 * table + n` is the table's shard `n`, counted from 0.
struct PlanFixture {
    var tables = ["a", "b", "c", Table.keyspace].enumerated().map { index, name in
        Table(
            id: TableID(UInt32(index + 1)), name: name, partitioning: .range, engine: .lsm,
            replicas: 3, state: .active)
    }
    /// The first key and the group of each shard, in every table.
    var shards: [(start: String, group: UInt32)] = [("", 1), ("h", 1), ("m", 2)]
    var epoch: UInt32 = 1

    var map: ClusterMap {
        var changes: [MapChange] = (1...UInt32(3)).map {
            .group(Group(id: GroupID($0), engine: .lsm, placements: [], state: .active))
        }
        for table in tables {
            changes.append(.table(table))
            for (index, shard) in shards.enumerated() {
                let end = index + 1 < shards.count ? Bytes(shards[index + 1].start.utf8) : nil
                changes.append(
                    .shard(
                        Shard(
                            id: ShardID(10 * table.id.rawValue + UInt32(index)), table: table.id,
                            range: KeyRange(start: Bytes(shard.start.utf8), end: end),
                            group: GroupID(shard.group), epoch: Epoch(epoch), state: .active)))
            }
        }
        var map = ClusterMap()
        let isTaken = map.apply(
            MapUpdate(isFull: true, from: .none, to: Revision(1), changes: changes))
        precondition(isTaken)
        return map
    }

    /// Each operation is `table key`, which reads, `table key value`, which writes, or `watch table key`.
    func plan(_ operations: [String]) -> TransactionPlan {
        let map = map
        var plan = TransactionPlan()
        for operation in operations {
            let isWatch = operation.hasPrefix("watch ")
            let words = operation.utf8.split(separator: 0x20).dropFirst(isWatch ? 1 : 0).map {
                Bytes($0)
            }
            words[1].withUnsafeBytes { key in
                let route = words[0].withUnsafeBytes { map.route(tableNamed: $0, key: key)! }
                if isWatch { return plan.watch(key, at: route, .zero) }
                (words.count > 2 ? words[2] : []).withUnsafeBytes {
                    plan.add(
                        words.count > 2 ? .put : .get, route: route, key: key, value: $0,
                        for: Destination(client: 0, slot: 0, part: 0))
                }
            }
        }
        return plan
    }
}
