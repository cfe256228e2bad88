// What requests cost on this node, by table and by command.

import KVBase
import NodeCore
import ShardCore

struct TableLoads {
    private static let linesMax = 50
    /// The lines are found again so often.
    private static let interval = Nanoseconds.seconds(5)

    private var book = UsageTotals<TableID>()
    private var recent = TableUsage()
    private var span: UsageSpan
    /// Turns with `span`, but over the untimed CPU time.
    private var untimedSpan: UsageSpan
    private var commands = CommandCosts()
    private var total = NodeTime()
    private var untimed = UntimedWork()
    private var foundAt = Instant.origin
    private(set) var report = TableReport()

    init(now: Instant) { (span, untimedSpan) = (UsageSpan(now: now), UsageSpan(now: now)) }

    mutating func add(
        to table: TableID, operations: UInt64 = 0, records: Int = 0, received: Int = 0,
        sent: Int = 0, nodeTime: NodeTime = NodeTime()
    ) {
        if recent.table != table { use(table) }
        recent.add(
            operations: operations, records: records, received: received, sent: sent,
            nodeTime: nodeTime)
        total += nodeTime
    }

    /// The size of a response that is not timed.
    mutating func addResponse(bytes: Int, to table: TableID) {
        add(to: table, sent: bytes, nodeTime: NodeTime(bytesRead: UInt64(bytes)))
    }

    mutating func add(_ call: CommandCosts.Call) { commands.add(call) }

    /// See `UntimedWork.take`. Both arguments are cumulative.
    mutating func takeUntimed(processTime: Nanoseconds, appliedEntries: UInt64, now: Instant)
        -> (cpuTime: UInt64, weight: UInt64)
    {
        untimed.take(
            .init(cpuTime: processTime, requests: total, appliedEntries: appliedEntries), now: now)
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
        _ = untimedSpan.turn(now: now, busy: untimed.total.count)
        if span.turn(now: now, busy: busy) {
            book.turn()
            commands.turn()
        }
        report = TableReport(
            span: span.length(at: now), busy: span.busy(busy),
            untimed: untimedSpan.busy(untimed.total.count), tables: book.busiest(Self.linesMax),
            commands: commands.costliest(Self.linesMax))
    }
}

/// As it is told.
struct TableReport: Sendable {
    var span = Nanoseconds.zero
    /// For how long of it the loop was at work.
    var busy = Nanoseconds.zero
    var untimed = Nanoseconds.zero
    var tables: (lines: [UsageTotals<TableID>.Line], rest: Usage) = ([], Usage())
    var commands: [CommandCosts.Line] = []

    var json: String {
        let lines = tables.lines.map { "{\"table\":\($0.key.rawValue),\($0.usage.json)}" }
        return "{\"span_ms\":\(span.count / 1_000_000),\"busy_ms\":\(busy.count / 1_000_000)"
            + ",\"untimed_ns\":\(untimed.count)"
            + ",\"commands\":[\(commands.map(\.json).joined(separator: ","))]"
            + ",\"tables\":[\(lines.joined(separator: ","))],\"other_tables\":{\(tables.rest.json)}}\n"
    }
}
