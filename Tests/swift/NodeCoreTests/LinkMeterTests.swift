// Loss and interruptions, derived from TCP counters.

import KVBase
import NodeCore
import ShardCore
import Testing

private struct MeteredLink {
    var meter = LinkMeter()
    var now = Instant.origin + .seconds(100)

    init() {
        meter.connectionDidOpen()
        meter.record(ping: .microseconds(300))
    }

    /// A second passes. The sample is nil without a connection.
    @discardableResult
    mutating func report(_ sample: LinkMeter.Sample?) -> LinkMeasurement {
        now = now + .seconds(1)
        if let sample { meter.observe(sample, now: now) }
        return meter.takeReport(peer: NodeID(2), now: now)
    }
}

@Suite struct LinkMeterTests {
    @Test func needlessRetransmissionsAreNotLoss() {
        var link = MeteredLink()
        let first = link.report(.init(sent: 100, retransmitted: 7, duplicates: 7))
        let second = link.report(.init(sent: 150, retransmitted: 12, duplicates: 9))
        #expect([first.sent, first.lost, second.sent, second.lost] == [100, 0, 50, 3])
    }

    @Test func aPeerThatDoesNotReadIsNoNetworkFault() {
        var link = MeteredLink()
        link.report(.init(sent: 50, retransmitted: 4, silence: .seconds(3), isPeerFull: true))
        link.report(.init(sent: 90, retransmitted: 9))
        #expect(link.meter.totals.lost == 0 && link.meter.totals.interruptions == 0)
    }

    @Test func anInterruptionIsReportedOnceWhenItEnds() {
        var link = MeteredLink()
        let reports = [
            link.report(.init(sent: 10, retransmitted: 2, silence: .milliseconds(1_200))),
            link.report(.init(sent: 11, retransmitted: 3, silence: .milliseconds(2_200))),
            link.report(.init(sent: 40, retransmitted: 9)),
            link.report(.init(sent: 60, retransmitted: 9)),
        ]
        #expect(reports.map(\.interruptionAge) == [.zero, .zero, .milliseconds(3_200), .zero])
        #expect(reports.map { $0.roundTrip != nil } == [false, false, true, true])
        #expect(link.meter.totals.lost == 0)
    }

    /// The kernel of a killed process closes its connections at once. A broken link times out.
    @Test(arguments: [false, true])
    func aNewConnectionEndsAnInterruptionOnlyAfterSilence(wasSilent: Bool) {
        var link = MeteredLink()
        link.report(.init(sent: 500, silence: wasSilent ? .seconds(4) : .zero))
        link.meter.connectionDidClose()
        #expect(link.report(nil).roundTrip == nil)
        link.meter.connectionDidOpen()
        let report = link.report(.init(sent: 3))
        #expect(report.sent == 3 && report.interruptionAge == (wasSilent ? .seconds(6) : .zero))
    }

    @Test func countersWrapAround() {
        var link = MeteredLink()
        link.report(.init(sent: .max - 1, retransmitted: .max, duplicates: .max))
        let report = link.report(.init(sent: 8, retransmitted: 1, duplicates: 0))
        #expect(report.sent == 10 && report.lost == 1)
    }

    @Test func theRoundTripIgnoresAStallAndFollowsALastingChange() {
        var link = MeteredLink()
        for _ in 0..<4 { link.meter.record(ping: .milliseconds(80)) }
        #expect(link.meter.roundTrip == .microseconds(300))
        link.meter.record(ping: .milliseconds(80))
        #expect(link.meter.roundTrip == .milliseconds(80))
    }

    @Test func aLossyLinkIsReportedEverySecondInALargeCluster() {
        var meters = [LinkMeter](repeating: LinkMeter(), count: 599)
        for second: UInt32 in 1...30 {
            let now = Instant.origin + .seconds(UInt64(second))
            meters[598].observe(.init(sent: 10 * second, retransmitted: second), now: now)
            let due = LinkMeter.due(meters, now: now)
            #expect(due.contains(598))
            for index in due { _ = meters[index].takeReport(peer: NodeID(1), now: now) }
        }
    }

    @Test(arguments: [1, 40])
    func manyPeersTakeTurnsAndTroubleGoesFirst(lossy: Int) {
        var meters = [LinkMeter](repeating: LinkMeter(), count: 99)
        var turns = [Int](repeating: 0, count: 99)
        for second: UInt32 in 1...30 {
            let now = Instant.origin + .seconds(UInt64(second))
            for index in 99 - lossy..<99 {
                meters[index].observe(.init(sent: 10 * second, retransmitted: second), now: now)
            }
            let due = LinkMeter.due(meters, now: now)
            #expect(due.count == LinkMeasurement.countMax)
            for index in due {
                _ = meters[index].takeReport(peer: NodeID(1), now: now)
                turns[index] += 1
            }
        }
        let (healthy, troubled) = (turns.dropLast(lossy), turns.suffix(lossy))
        #expect(turns.allSatisfy { $0 >= 3 }, "\(turns)")
        #expect(troubled.allSatisfy { turn in healthy.allSatisfy { $0 <= turn } }, "\(turns)")
        #expect(troubled.reduce(0, +) * healthy.count > healthy.reduce(0, +) * lossy, "\(turns)")
    }
}
