import AdminAPI
import ClusterReports
import KVBase
import ShardCore
import Testing

@Suite struct ShardingHistoryTests {
    private func hour(_ count: UInt64) -> Instant { .origin + .seconds(count * 3_600) }

    private func report(_ requests: UInt64, _ refusals: [String: UInt64] = [:]) -> ShardingReport {
        ShardingReport(database: .zero, table: TableID(1), requests: requests, refusals: refusals)
    }

    @Test func aRefusalIsForgottenAfterADay() {
        var history = ShardingHistory()
        func view(at hours: UInt64) -> ShardingView {
            history.view(of: .zero, TableID(1), now: hour(hours))
        }
        #expect(view(at: 0).verdict == "unknown")
        history.record(report(10, ["rename": 1]), now: hour(0))
        for hours in 1...UInt64(23) { history.record(report(10), now: hour(hours)) }
        #expect(view(at: 23).verdict == "no" && view(at: 23).requests == 240)
        #expect(view(at: 24).verdict == "yes" && view(at: 24).seconds == 23 * 3_600)
        #expect(view(at: 48).verdict == "unknown")
    }

    @Test func hugeCountsDoNotOverflow() {
        var history = ShardingHistory()
        for _ in 0..<2 { history.record(report(.max, ["a": .max, "b": .max]), now: hour(0)) }
        #expect(history.view(of: .zero, TableID(1), now: hour(0)).refused == UInt64(Int64.max))
    }
}
