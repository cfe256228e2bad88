// What requests cost on this node, by table.

import KVBase
import NodeCore
import ShardCore

struct TableLoads {
    private var totals = UsageTotals<TableID>()
    private var recent = TableUsage()
    private var cpuTimes = CPUCounters<TableID>()

    mutating func add(
        to table: TableID, operations: UInt64 = 0, records: Int = 0, received: Int = 0,
        sent: Int = 0, nodeTime: NodeTime = NodeTime()
    ) {
        if recent.table != table { use(table) }
        recent.add(
            operations: operations, records: records, received: received, sent: sent,
            nodeTime: nodeTime)
    }

    mutating func add(time: Nanoseconds, to table: TableID) {
        add(to: table, nodeTime: NodeTime(timed: time.count))
    }

    /// Returns the cumulative measured CPU time of each table.
    mutating func counters() -> CPUCounters<TableID> {
        use(recent.table)
        return cpuTimes
    }

    /// Starts a new reporting period; the current period becomes the previous one.
    mutating func turn() {
        use(recent.table)
        totals.rotate()
        cpuTimes.turn()
    }

    /// The usage of the `count` busiest tables and the sum of the rest, over the current and the previous period.
    mutating func busiest(_ count: Int) -> (lines: [UsageTotals<TableID>.Line], rest: Usage) {
        use(recent.table)
        return totals.busiest(count)
    }

    private mutating func use(_ table: TableID) {
        let former = recent.table
        let usage = recent.switchTable(to: table)
        if !usage.isZero { totals.add(usage, to: former) }
        if usage.nodeTime.timed > 0 { cpuTimes.add(Nanoseconds(usage.nodeTime.timed), to: former) }
    }
}
