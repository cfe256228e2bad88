// A router's usage by table and client over the last minute or two.

import KVBase
import RouterCore
import ShardCore

struct UsageTracker {
    private static let linesMax = 50
    /// The most tables, and the most users, that get a metric series.
    private static let seriesMax = 32

    /// The most tables that a report lists for one client.
    private static let tablesOfClientMax = 16

    private var tables = UsageTotals<TableID>()
    private var clients = UsageTotals<ClientKey>(countMax: 1_000)
    private var users = UsageTotals<String>(countMax: 1_000)
    private var uses = UsageTotals<UsageKey>(countMax: UsageKey.countMax)
    private var span: UsageSpan
    /// The table names in the last report, so that a dropped table keeps its name as long as reports list it.
    private var reportedNames: [TableID: String] = [:]
    var responses = ResponseHistory()

    init(now: Instant) { span = UsageSpan(now: now) }

    mutating func add(_ batch: [UsageKey: Usage]) {
        for (use, usage) in batch {
            tables.add(usage, to: use.table)
            clients.add(usage, to: use.client)
            users.add(usage, to: use.client.user)
            uses.add(usage, to: use)
        }
    }

    /// Starts a new reporting period if one is due; `busy` is the loop's total busy nanoseconds. Call before each
    /// report.
    mutating func turn(now: Instant, busy: UInt64) {
        guard span.rotate(now: now, busy: busy) else { return }
        tables.rotate()
        clients.rotate()
        users.rotate()
        uses.rotate()
        responses.turn()
    }

    mutating func report(now: Instant, busy: UInt64, _ name: (TableID) -> String?) -> UsageReport {
        func named(_ lines: [UsageTotals<TableID>.Line], former: [TableID: String] = [:])
            -> [UsageReport.TableLine]
        {
            lines.map { ($0.key, name($0.key) ?? former[$0.key] ?? "table \($0.key)", $0.usage) }
        }
        let tables = tables.busiest(Self.linesMax)
        let lines = named(tables.lines, former: reportedNames)
        reportedNames = Dictionary(uniqueKeysWithValues: lines.map { ($0.id, $0.name) })
        var used: [ClientKey: [String]] = [:]
        for use in uses.busiest(UsageKey.countMax).lines.map(\.key)
        where used[use.client]?.count ?? 0 < Self.tablesOfClientMax {
            if let table = name(use.table) { used[use.client, default: []].append(table) }
        }
        return UsageReport(
            span: span.length(at: now), busy: span.busy(busy),
            tables: (lines, tables.rest), clients: clients.busiest(Self.linesMax),
            tablesOfClients: used, responses: responses,
            // Former names are not used here: another table may have that name by now, and two series must not share a
            // name.
            tableSums: named(self.tables.largest(Self.seriesMax)),
            userSums: users.largest(Self.seriesMax))
    }
}

/// Usage in the form that the status page shows.
struct UsageReport: Sendable {
    typealias TableLine = (id: TableID, name: String, usage: Usage)

    var span = Nanoseconds.zero
    /// The part of `span` during which the event loop was busy.
    var busy = Nanoseconds.zero
    var tables: (lines: [TableLine], rest: Usage) = ([], Usage())
    var clients: (lines: [UsageTotals<ClientKey>.Line], rest: Usage) = ([], Usage())
    /// The names of the tables that each client has used, the most used first.
    var tablesOfClients: [ClientKey: [String]] = [:]
    var responses = ResponseHistory()
    /// The usage of the busiest tables since the router started, for metrics. `userSums` is the same for users.
    var tableSums: [TableLine] = []
    var userSums: [UsageTotals<String>.Line] = []
}
