// The usage by table and command that a node publishes for `kvctl load who`.

import KVBase
import ShardCore

struct UsageReporter {
    private static let linesMax = 50
    private static let refreshInterval = Nanoseconds.seconds(5)

    private var span: UsageSpan
    /// The same periods as `span`, for the estimated CPU time of requests that are counted but not timed.
    private var untimedSpan: UsageSpan
    private var refreshedAt = Instant.origin
    private(set) var report = TableReport()

    init(now: Instant) { (span, untimedSpan) = (UsageSpan(now: now), UsageSpan(now: now)) }

    /// Refreshes `report` if 5 seconds have passed since the last refresh. `busy` is the event loop's cumulative
    /// working time in nanoseconds. `untimed` is the cumulative estimated CPU time of the requests that are not timed.
    mutating func advance(
        to now: Instant, busy: UInt64, untimed: Nanoseconds, _ tables: inout TableLoads,
        _ commands: inout CommandCosts
    ) {
        guard now - refreshedAt >= Self.refreshInterval else { return }
        refreshedAt = now
        _ = untimedSpan.rotate(now: now, busy: untimed.count)
        if span.rotate(now: now, busy: busy) {
            tables.turn()
            commands.turn()
        }
        report = TableReport(
            span: span.length(at: now), busy: span.busy(busy),
            untimed: untimedSpan.busy(untimed.count), tables: tables.busiest(Self.linesMax),
            commands: commands.costliest(Self.linesMax))
    }
}

/// A node's recent usage by table and command, and its large keys, shown by the page `/debug/who`.
struct TableReport: Sendable {
    var span = Nanoseconds.zero
    /// The part of `span`, the reported period, in which the event loop was working.
    var busy = Nanoseconds.zero
    var untimed = Nanoseconds.zero
    var tables: (lines: [UsageTotals<TableID>.Line], rest: Usage) = ([], Usage())
    var commands: [CommandCosts.Line] = []
    var keySizes = KeySizeReport()

    var json: String {
        let lines = tables.lines.map { "{\"table\":\($0.key.rawValue),\($0.usage.json)}" }
        return "{\"span_ms\":\(span.count / 1_000_000),\"busy_ms\":\(busy.count / 1_000_000)"
            + ",\"untimed_ns\":\(untimed.count),\(keySizes.json)"
            + ",\"commands\":[\(commands.map(\.json).joined(separator: ","))]"
            + ",\"tables\":[\(lines.joined(separator: ","))],\"other_tables\":{\(tables.rest.json)}}\n"
    }
}
