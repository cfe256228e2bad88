// What a router tells of its clients: their tables, and how they were answered.

import KVBase
import ShardCore
import Testing

@testable import RouterCore
@testable import RouterRuntime

@Suite struct UsageTrackerTests {
    private static let hour: UInt64 = 3_600_000

    @Test func aClientIsToldWithItsBusiestTables() {
        var books = UsageTracker(now: .origin)
        let (cart, other) = (
            ClientKey(name: "cart", user: "", host: ""), ClientKey(name: "", user: "u", host: "")
        )
        // More than are tracked.
        for table in 1...UInt32(5_000) {
            var usage = Usage()
            usage.add(operations: UInt64(table))
            books.add([
                UsageKey(client: table == 4_999 ? other : cart, table: TableID(table)): usage
            ])
        }
        books.turn(now: .origin, busy: 0)
        let report = books.report(now: .origin, busy: 0) { "t\($0.rawValue)" }
        #expect(report.clients.lines.map(\.usage.operations) == [12_497_501, 4_999])
        #expect(report.tablesOfClients[other] == ["t4999"])
        #expect(report.tablesOfClients[cart]?.prefix(2) == ["t5000", "t4998"])
        #expect(report.tablesOfClients[cart]?.count == 16)
    }

    @Test func aDroppedTableKeepsItsName() {
        var books = UsageTracker(now: .origin)
        var usage = Usage()
        usage.add(operations: 1)
        books.add([
            UsageKey(client: ClientKey(name: "cart", user: "default", host: ""), table: TableID(6)):
                usage
        ])
        books.turn(now: .origin, busy: 0)
        for name in ["orders", nil, nil] {
            let report = books.report(now: .origin, busy: 0) { _ in name }
            #expect(report.tables.lines.map(\.name) == ["orders"])
            #expect(report.tableSums.map(\.name) == [name ?? "table 6"])
        }
    }

    @Test func onlyFailuresOfTheClusterAreErrors() {
        var statistics = RouterStatistics()
        for result in CommandResult.allCases { statistics.count(.get, result) }
        statistics.countSlow(.put)
        #expect(
            ResponseHistory.Counts(statistics, [])
                == ResponseHistory.Counts(commands: 7, errors: 4, slow: 1))
    }

    @Test func answersAreOfTwoSpans() {
        var book = ResponseHistory()
        var told: [UInt64] = []
        for commands in [1, 11, 111] as [UInt64] {
            book.record(ResponseHistory.Counts(commands: commands), uptime: .zero, clock: 0)
            told.append(book.recent.commands)
            book.turn()
        }
        #expect(told == [1, 11, 110] && book.troubles.isEmpty)
    }

    @Test func troublesAreKeptForADay() {
        var book = ResponseHistory()
        for minute in 1...UInt64(30 * 60) {
            book.record(
                ResponseHistory.Counts(errors: minute, slow: 2 * minute),
                uptime: .seconds(minute * 60),
                clock: minute * 60_000)
        }
        #expect(book.troubles.count == 288 && book.troublesSpan == .seconds(86_400))
        #expect(
            book.troubles.first
                == ResponseHistory.Trouble(at: 6 * Self.hour + 300_000, slow: 10, errors: 5))
        // The clock is set back.
        book.record(
            ResponseHistory.Counts(errors: 1_801, slow: 3_600), uptime: .zero, clock: Self.hour)
        #expect(book.troubles == [ResponseHistory.Trouble(at: Self.hour, slow: 0, errors: 1)])
    }
}
