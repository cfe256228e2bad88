// The tables that have recently served transactions over several records.

import KVBase
import ShardCore

public struct TransactionalTables: Sendable {
    /// The tables used in the last ten minutes. The controller remembers them for longer, but they are reported
    /// repeatedly so that a new controller learns them too.
    private var tables = RecentTables(retention: .seconds(600))

    public init() {}

    /// Records the tables of a transaction if it names more than one record, because such records must be in one group.
    public mutating func recordTables(
        of transaction: Transaction, now: Instant, tableOf: (ShardID) -> TableID?
    ) {
        let watched = transaction.watched.lazy.map { (shard: $0.shard, key: $0.key) }
        let operations =
            transaction.program.map { transaction.operations + [$0] } ?? transaction.operations
        let accessed = operations.lazy.map { (shard: $0.shard, key: $0.key) }
        guard let first = accessed.first ?? watched.first else { return }
        func differs(_ record: (shard: ShardID, key: UnsafeRawBufferPointer)) -> Bool {
            record.shard != first.shard || !record.key.elementsEqual(first.key)
        }
        guard accessed.dropFirst().contains(where: differs) || watched.contains(where: differs)
        else { return }
        var previous = ShardID.none
        func insert(_ shard: ShardID) {
            guard shard != previous, let table = tableOf(shard) else { return }
            previous = shard
            tables.insert(table, now: now)
        }
        for record in accessed { insert(record.shard) }
        for record in watched { insert(record.shard) }
    }

    /// Returns as many of the latest tables as fit in a load report.
    public mutating func report(now: Instant) -> [TableID] {
        tables.latest(LoadReport.transactionalTablesMax, now: now)
    }
}
