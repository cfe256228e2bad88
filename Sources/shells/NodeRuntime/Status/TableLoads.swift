// What requests take up on this node, by table.

import KVBase
import ShardCore

struct TableLoads {
    private static let linesMax = 50
    /// The lines are found again so often.
    private static let interval = Nanoseconds.seconds(5)

    private var book = UsageTotals<TableID>()
    private var recent = TableUsage()
    private var span: UsageSpan
    private var foundAt = Instant.origin
    private(set) var report = TableReport()

    init(now: Instant) { span = UsageSpan(now: now) }

    mutating func add(
        to table: TableID, operations: UInt64 = 0, records: Int = 0, received: Int = 0,
        sent: Int = 0
    ) {
        if recent.table != table { use(table) }
        recent.add(operations: operations, records: records, received: received, sent: sent)
    }

    private mutating func use(_ table: TableID) {
        let former = recent.table
        let usage = recent.turn(to: table)
        if !usage.isNothing { book.add(usage, to: former) }
    }

    /// `busy`: how long the loop was at work since it started, in nanoseconds.
    mutating func advance(to now: Instant, busy: UInt64) {
        guard now - foundAt >= Self.interval else { return }
        foundAt = now
        use(recent.table)
        if span.turn(now: now, busy: busy) { book.turn() }
        report = TableReport(
            span: span.length(at: now), busy: span.busy(busy), tables: book.busiest(Self.linesMax))
    }
}

/// As it is told.
struct TableReport: Sendable {
    var span = Nanoseconds.zero
    /// For how long of it the loop was at work.
    var busy = Nanoseconds.zero
    var tables: (lines: [UsageTotals<TableID>.Line], rest: Usage) = ([], Usage())

    var json: String {
        let lines = tables.lines.map { "{\"table\":\($0.key.rawValue),\($0.usage.json)}" }
        return "{\"span_ms\":\(span.count / 1_000_000),\"busy_ms\":\(busy.count / 1_000_000)"
            + ",\"tables\":[\(lines.joined(separator: ","))],\"other_tables\":{\(tables.rest.json)}}\n"
    }
}
