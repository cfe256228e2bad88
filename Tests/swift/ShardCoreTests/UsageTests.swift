// Who takes up what, and over which time.

import KVBase
import ShardCore
import Testing

@Suite struct UsageTests {
    private func usage(_ operations: UInt64) -> Usage {
        var usage = Usage()
        usage.add(operations: operations)
        return usage
    }

    @Test func theBusiestAreToldFirstAndTheRestTogether() {
        var book = UsageTotals<Int>()
        for (key, operations) in [(1, 5), (2, 10), (3, 1), (1, 1)] {
            book.add(usage(UInt64(operations)), to: key)
        }
        let (lines, rest) = book.busiest(2)
        #expect(lines.map(\.key) == [2, 1] && lines.map(\.usage.operations) == [10, 6])
        #expect(rest.operations == 1)
        #expect(book.largest(2).map(\.key) == [1, 2], "in the order of their keys")
    }

    @Test func whoTakesMostIsToldAlsoWhenItComesToAFullBook() {
        var book = UsageTotals<Int>(countMax: 10)
        for round in 1...6 {
            for key in 0..<50 { book.add(usage(key == 33 && round > 2 ? 100 : 1), to: key) }
            if round % 2 == 0 { book.rotate() }
        }
        let (lines, rest) = book.busiest(50)
        #expect(lines.count <= 10)
        #expect(lines.first?.key == 33 && lines.first?.usage.operations == 200)
        #expect(lines.reduce(rest.operations) { $0 + $1.usage.operations } == 2 * 149)
    }

    @Test(arguments: 0...5, [2, 5, 9] as [UInt64])
    func whoComesBackHasWhatItUsedSince(spans: Int, operations: UInt64) {
        var book = UsageTotals<Int>()
        book.add(usage(5), to: 1)
        for _ in 0..<spans { book.rotate() }
        book.add(usage(operations), to: 1)
        #expect(book.busiest(9).lines.map(\.usage.operations) == [operations + (spans < 2 ? 5 : 0)])
    }

    /// What is told is never empty just because a span begins.
    @Test func whatIsOverIsForgotten() {
        var book = UsageTotals<Int>()
        book.add(usage(5), to: 1)
        book.rotate()
        #expect(book.busiest(9).lines.map(\.usage.operations) == [5])
        book.add(usage(2), to: 1)
        #expect(book.busiest(9).lines.map(\.usage.operations) == [7])
        book.rotate()
        #expect(book.busiest(9).lines.map(\.usage.operations) == [2])
        book.rotate()
        #expect(book.busiest(9).lines.isEmpty && book.largest(9).count == 1)
        book.rotate()
        #expect(book.largest(9).isEmpty)
    }

    @Test func aSpanIsAMinuteAtLeast() {
        let start = Instant(nanoseconds: 1_000)
        var span = UsageSpan(now: start)
        let turns = [59, 60, 120].map { second in
            span.rotate(now: start + .seconds(second), busy: second * 10)
        }
        #expect(turns == [false, true, true])
        // Of the span that runs and the one before it.
        #expect(span.length(at: start + .seconds(121)) == .seconds(61))
        #expect(span.busy(1_450) == Nanoseconds(850))
    }

    @Test func whoStaysWithOneTableIsCountedThere() {
        var recent = TableUsage()
        let before = recent.switchTable(to: TableID(1))
        #expect(before.isZero)
        recent.add(operations: 1, received: 10)
        recent.add(records: 3, sent: 500)
        let used = recent.switchTable(to: TableID(2))
        #expect(used.operations == 1 && used.records == 3)
        #expect(used.receivedBytes == 10 && used.sentBytes == 500)
        #expect(recent.table == TableID(2))
    }
}
