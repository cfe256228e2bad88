import KVBase
import TelemetryCore
import Testing

@Suite struct AbortedCommandsTests {
    @Test func aSeriesEndsWhenItsAbortsStop() {
        var aborts = AbortedCommands()
        let (start, table) = (Instant.origin, TableID(1))
        for second: UInt64 in [0, 200, 400] {
            aborts.record("script a", in: table, now: start + .seconds(second))
        }
        for number in 0..<100 {
            aborts.record("script \(number)", in: table, now: start + .seconds(401))
        }
        let report = aborts.report(now: start + .seconds(699))
        #expect(report.count == AbortedCommands.seriesMax)
        #expect(
            report.first
                == AbortedCommand(table: table, name: "script a", count: 3, age: .seconds(699)))
        #expect(aborts.report(now: start + .seconds(701)).isEmpty)
        aborts.record("script a", in: table, now: start + .seconds(702))
        #expect(aborts.report(now: start + .seconds(702)).map(\.count) == [1])
    }
}
