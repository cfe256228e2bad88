import KVBase
import TelemetryCore
import Testing

@Suite struct DaemonLineTests {
    private var telemetry = ClusterTelemetry()

    init() {
        var senders = [
            Sender(.node("a"), rate: 10), Sender(.node("b"), rate: 30),
            Sender(.router("r"), rate: 99),
        ]
        senders[2].report.connections = ResourceUsage(used: 7, limit: 9)
        var late = Sender(.node("late"), rate: 20, started: 20)
        for second in stride(from: UInt64(2), through: 30, by: 2) {
            for index in senders.indices { telemetry.run(&senders[index], second...second) }
            if second > 20 { telemetry.run(&late, second...second) }
        }
    }

    /// With a wall clock that was set back by an hour and three seconds.
    private func lines(_ kind: SeriesKind, limit: Int) -> [DaemonLine] {
        let clock = Timestamp(milliseconds: epoch - 3_570_000)
        let series = telemetry.series(of: nil, now: at(33), wallClock: clock)
        return telemetry.lines(
            beside: series, of: [kind], limit: limit, now: at(33), wallClock: clock)[0].lines
    }

    @Test func theHighestLinesShareTheStepsOfTheCluster() {
        let found = lines(.diskWrite, limit: 2)
        #expect(found.map(\.daemon) == [.node("b"), .node("late")])
        #expect(found.map(\.values) == [[1_500, 1_500, 1_500], [nil, nil, 1_000]])
        #expect(telemetry.values(.diskWrite, second: 33) == [2_000, 2_000, 3_000])
    }

    @Test func routersHaveConnectionsButDoNotRepeatTheRequests() {
        #expect(lines(.requests, limit: 8).map(\.daemon.name) == ["b", "late", "a"])
        #expect(lines(.connections, limit: 8).map(\.values) == [[7, 7, 7]])
    }
}
