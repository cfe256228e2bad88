import KVBase
import TelemetryCore
import Testing

@Suite struct ClusterTelemetryTests {
    var telemetry = ClusterTelemetry()
    var router = Sender(.router("a"))
    var node = Sender(.node("a"), rate: 7)

    @Test mutating func clusterTrafficIsThatOfRouters() {
        var slow = Sender(.router("b"), rate: 2)
        slow.latencyBucket = 10
        telemetry.run(&router, 2...24)
        telemetry.run(&slow, 1...23)
        telemetry.run(&node, 2...24)
        #expect(telemetry.rates(second: 24) == [102, 102])
        #expect(telemetry.rates(of: node.name, second: 24) == [7, 7])
        #expect(telemetry.values(.p50, second: 24) == [604, 604])
        #expect(telemetry.values(.p99, second: 24) == [76_800, 76_800])
        #expect(telemetry.values(.cpu, second: 24) == [750, 750])
        #expect(telemetry.values(.copy, second: 24) == [1_000, 1_000])
        #expect(telemetry.values(.copy, of: router.name, second: 24) == [nil, nil])
        #expect(telemetry.clientWindow(now: at(25))?.requestMilliRate == 102_000)
    }

    @Test mutating func missingIsNilAndIdleIsZero() {
        #expect(telemetry.rates(second: 0).isEmpty)
        telemetry.run(&router, 2...10)
        #expect(telemetry.latest(of: router.name, now: at(17))?.isStale == false)
        #expect(telemetry.latest(of: router.name, now: at(18))?.isStale == true)
        #expect(telemetry.clientWindow(now: at(18)) == nil)
        router = Sender(router.name, rate: 0, started: 20)
        telemetry.run(&router, 22...30)
        #expect(telemetry.rates(second: 90) == [100, -1, 0])
        #expect(telemetry.values(.p50, second: 90) == [600, nil, nil])
        #expect(telemetry.rates(of: .node("unknown"), second: 90).isEmpty)
    }

    @Test mutating func restartCountsNothingTwice() {
        router.report.residentBytes = 50
        router.report.overdueRequests = 9
        telemetry.run(&router, 2...14)
        router = Sender(router.name, started: 15)
        router.report.residentBytes = 30
        telemetry.run(&router, 17...19)
        let window = telemetry.clientWindow(now: at(20))
        #expect(window?.requestMilliRate == 90_000)
        #expect(window?.overdueRequests == 0)
        telemetry.run(&router, 21...33)
        #expect(telemetry.rates(second: 33) == [100, 90, 100])
        #expect(telemetry.values(.memory, second: 33) == [50, 30, 30])
        #expect(telemetry.latest(of: router.name, now: at(34))?.uptimeMillis == 19_000)
    }

    @Test mutating func routersWithOneNameAddUp() {
        var twin = Sender(router.name, started: 1)
        for second in stride(from: UInt64(2), through: 22, by: 2) {
            telemetry.run(&router, second...second)
            telemetry.run(&twin, second + 1...second + 1)
        }
        #expect(telemetry.rates(second: 23) == [190, 200])
        #expect(telemetry.clientWindow(now: at(23))?.requestMilliRate == 200_000)
    }

    @Test mutating func reconnectFillsTheGapWithoutDuplicates() {
        telemetry.run(&router, 2...10)
        router.rate = 300
        _ = router.message(at: 20)
        router.cursor = TelemetryOutbox.Cursor()
        let backlog = router.message(at: 30)
        #expect(backlog.reports.count == 7)
        telemetry.receive(backlog, from: router.name, now: at(30))
        #expect(telemetry.latest(of: router.name, now: at(30))?.report == backlog.reports.last)
        #expect(telemetry.rates(second: 33) == [100, 300, 300])
    }

    @Test mutating func lateReportsKeepTheirTime() {
        telemetry.run(&router, 2...10)
        for second in stride(from: UInt64(12), through: 34, by: 2) {
            router.rate = second <= 20 ? 200 : 50
            telemetry.receive(router.message(at: second), from: router.name, now: at(34))
        }
        #expect(telemetry.rates(second: 34) == [100, 200, 50])
    }

    @Test mutating func pausedSenderClockIsFollowed() {
        telemetry.run(&router, 2...10)
        for second in stride(from: UInt64(12), through: 16, by: 2) {
            telemetry.receive(router.message(at: second), from: router.name, now: at(second + 500))
        }
        #expect(telemetry.clientWindow(now: at(516))?.requestMilliRate == 100_000)
    }

    @Test mutating func pausedControllerClockMakesNoSpike() {
        telemetry.run(&router, 2...10)
        for second in stride(from: UInt64(12), through: 40, by: 2) {
            telemetry.receive(router.message(at: second), from: router.name, now: at(11))
        }
        #expect(telemetry.rates(second: 23) == [100, 100])
    }

    @Test mutating func wallClockStepMovesOnlyTheDates() {
        telemetry.run(&router, 2...44)
        for start in [epoch - 86_400_000, epoch, epoch + 3_000] {
            let origin = Timestamp(milliseconds: start)
            let series = telemetry.series(
                of: nil, since: origin + 15_000, until: origin + 30_000, now: at(44),
                wallClock: origin + 44_000)
            #expect(series.start == origin + 10_000)
            #expect(series.points.map { $0[.requests] } == [100_000, 100_000])
        }
    }

    @Test mutating func outageIsNotDilutedByEarlierSuccesses() {
        telemetry.run(&router, 2...60)
        (router.rate, router.isFailing) = (1, true)
        telemetry.run(&router, 62...70)
        let traffic = telemetry.clientWindow(now: at(71))?.traffic
        #expect(traffic?.requests == 10)
        #expect(traffic?.errors == 10)
    }

    @Test mutating func lagBelongsToTheFollower() {
        var follower = Sender(.node("b"))
        telemetry.run(&follower, 2...10)
        node.report.followers = [FollowerLag(node: "b", entries: 40)]
        telemetry.run(&node, 2...20)
        #expect(telemetry.values(.lag, of: follower.name, second: 23) == [40, 40])
        #expect(telemetry.values(.lag, of: node.name, second: 23) == [0, 0])
        #expect(telemetry.values(.lag, second: 23) == [40, 40])
    }

    @Test mutating func historyKeepsOneHour() {
        telemetry.run(&node, 2...4)
        for step in UInt64(1)...400 {
            router.rate = step
            telemetry.run(&router, step * 10...step * 10)
        }
        #expect(telemetry.rates(second: 4_003) == Array(41...400))
        #expect(telemetry.latest(of: router.name, now: at(4_003)) != nil)
        #expect(telemetry.latest(of: node.name, now: at(4_003)) == nil)
        #expect(telemetry.rates(second: 8_000).isEmpty)
        #expect(MemoryLayout<SeriesPoint>.stride == 8 * SeriesKind.allCases.count)
    }

    @Test mutating func daemonsAreBounded() {
        let message = router.message(at: 2)
        for number in 0...ClusterTelemetry.daemonsMax {
            telemetry.receive(message, from: .router("\(number)"), now: at(2))
        }
        let limit = ClusterTelemetry.daemonsMax
        #expect(telemetry.latest(of: .router("\(limit - 1)"), now: at(2)) != nil)
        #expect(telemetry.latest(of: .router("\(limit)"), now: at(2)) == nil)
    }

    @Test mutating func sharedFileSystemCountsOnce() {
        var (neighbor, remote) = (Sender(.node("b")), Sender(.node("c")))
        node.report.fileSystems = [disk(used: 10, of: 100), disk(used: 10, of: 100)]
        neighbor.report.fileSystems = [
            disk(at: "h:2", used: 11, of: 100), disk(at: "h:2", device: 2, used: 20, of: 200),
        ]
        remote.report.fileSystems = [disk(at: "other:1", used: 40, of: 400)]
        telemetry.run(&node, 2...24)
        telemetry.run(&neighbor, 2...10)
        telemetry.run(&remote, 2...24)
        #expect(telemetry.values(.diskTotal, second: 24) == [700, 500])
        #expect(telemetry.values(.diskUsed, second: 24) == [71, 50])
        #expect(telemetry.values(.diskTotal, of: node.name, second: 24) == [100, 100])
        let unidentified = disk(device: 0, used: 1, of: .max)
        #expect([unidentified, unidentified].total == ResourceUsage(used: 2, limit: .max))
    }

    @Test(arguments: [0, 1_000, -1_000])
    mutating func forecastIgnoresOneJump(bytesPerMinute: Int) {
        for minute in 1...120 {
            let used = 1_000_000 + minute * bytesPerMinute + (minute > 60 ? 900_000_000 : 0)
            node.report.fileSystems = [disk(used: UInt64(used), of: 1 << 40)]
            let second = UInt64(minute * 60)
            telemetry.run(&node, second...second)
            if minute < 30 { #expect(telemetry.daysUntilFull(freeBytes: 1) == nil) }
        }
        let expected: UInt64? = bytesPerMinute > 0 ? 10 : nil
        #expect(telemetry.daysUntilFull(freeBytes: 14_400_000) == expected)
    }

    @Test func percentilesNeverExceedTheMaximum() {
        let counts = [UInt64](repeating: 0, count: 16) + [513]
        let timeouts = LatencyHistogram(counts: counts, maximum: 5_000_000)
        #expect(timeouts.percentile(perMille: 999) == 5_000_000)
        #expect(LatencyHistogram(counts: [1], maximum: 30).percentile(perMille: 500) == 30)
        #expect(LatencyHistogram().percentile(perMille: 500) == nil)
    }
}
