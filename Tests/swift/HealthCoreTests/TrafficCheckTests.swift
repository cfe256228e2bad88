// The error, latency and tenant checks, fed at the intervals of real routers.

import HealthCore
import KVBase
import TelemetryCore
import Testing

private struct Router {
    private var now = Instant.origin
    private var telemetry = ClusterTelemetry(
        now: .origin, wallClock: Timestamp(milliseconds: 1 << 40))
    private var errors = ErrorRateCheck()
    private var latency = LatencyCheck()
    var isStandby = false

    /// Counts are per report. Requests take 1 ms, slow ones the bound of `bucket` (11: 205 ms). Returns the findings of
    /// each second.
    @discardableResult
    mutating func run(
        _ seconds: Int, requests: UInt64 = 1_000, failed: UInt64 = 0, slow: UInt64 = 0,
        bucket: Int = 11, overdue: UInt64 = 0
    ) -> [[FindingCode]] {
        var counts = [UInt64](repeating: 0, count: bucket + 1)
        (counts[4], counts[bucket]) = (requests - slow, slow)
        return (0..<seconds).map { _ in
            now = now + .seconds(1)
            if now.nanoseconds % TelemetryReport.interval.count == 0 {
                var report = TelemetryReport(uptime: now - Instant.origin)
                report.traffic = Traffic(
                    requests: requests, errors: failed,
                    latency: LatencyHistogram(counts: counts, maximum: 1 << 30))
                report.overdueRequests = overdue
                let message = TelemetryMessage(
                    incarnation: 1, sentAt: report.uptime, reports: [report])
                telemetry.receive(message, from: .router("r"), now: now)
            }
            guard !isStandby else {
                latency.standBy(telemetry.clientWindow(ClientTraffic.spanMax, now: now), now: now)
                return []
            }
            let sustain = Nanoseconds.seconds(10)
            let traffic = ClientTraffic(
                telemetry, routers: ["idle", "r"], sustain: sustain, now: now)
            let found = [
                errors.observe(traffic, percent: 1, sustain: sustain, now: now),
                latency.observe(
                    traffic, factor: 5, floor: .milliseconds(50), sustain: sustain, now: now),
            ].compactMap { $0 }
            for finding in found { #expect(finding.subjects == [.router("r")]) }
            return found.map(\.code)
        }
    }

    mutating func skip(hours: UInt64) { now = now + .seconds(hours * 3_600) }
}

@Suite struct TrafficCheckTests {
    @Test func sustainedErrorsAreReportedAndClear() {
        var router = Router()
        #expect(router.run(30, failed: 9).joined().isEmpty)
        #expect(router.run(10, failed: 50).joined().isEmpty)
        #expect(router.run(4, failed: 50).last == [.clientErrors])
        #expect(router.run(10).last == [])
    }

    @Test func blockedClientsAreReportedWithoutCompletedRequests() {
        var router = Router()
        #expect(router.run(20, requests: 0).joined().isEmpty)
        #expect(router.run(14, requests: 0, overdue: 1).last == [.clientErrors])
    }

    @Test func aFailoverEveryTenSecondsIsNotReported() {
        var router = Router()
        router.run(40)
        for _ in 0..<5 {
            #expect(router.run(2, failed: 500, slow: 500).joined().isEmpty)
            #expect(router.run(8).joined().isEmpty)
        }
    }

    @Test func anIncidentDoesNotBecomeTheBaseline() {
        var router = Router()
        router.run(40)
        #expect(router.run(14, slow: 100).last == [.highLatency])
        #expect(Set(router.run(600, slow: 100)) == [[.highLatency]])
        #expect(router.run(10).last == [])
    }

    @Test func aLastingChangeBecomesTheBaseline() {
        var router = Router()
        router.run(40)
        #expect(router.run(15, slow: 100).last == [.highLatency])
        router.skip(hours: 6)
        #expect(router.run(60, slow: 100).joined().isEmpty)
    }

    @Test func latencyBelowTheFloorAndOutliersAreIgnored() {
        var router = Router()
        router.run(200)
        #expect(router.run(30, slow: 1_000, bucket: 8).joined().isEmpty)
        for _ in 0..<10 {
            #expect(router.run(2, requests: 10, slow: 1).joined().isEmpty)
            #expect(router.run(2, requests: 10).joined().isEmpty)
        }
    }

    @Test func aStandbyLearnsTheBaseline() {
        var router = Router()
        router.isStandby = true
        router.run(40)
        router.isStandby = false
        #expect(router.run(14, slow: 100).last == [.highLatency])
    }
}

private struct Tenants {
    private var second: UInt64 = 0
    private var loads = ClientLoads()
    private var check = NoisyTenantCheck()

    /// Requests per second at each of two routers, which report at different times. Returns the subjects by second.
    @discardableResult
    mutating func run(_ seconds: Int, _ rates: KeyValuePairs<String, UInt64>) -> [[Subject]] {
        let clients = rates.map {
            ClientLoads.Client(name: $0.key, cost: $0.value * 5, tables: ["t"])
        }
        return (0..<seconds).map { _ in
            second += 1
            let now = Instant.origin + .seconds(second)
            if [1, 3].contains(second % 5), !clients.isEmpty {
                loads.record(clients, from: second % 5, now: now)
            }
            return check.observe(loads, percent: 80, rate: 1_000, sustain: .seconds(10), now: now)?
                .subjects ?? []
        }
    }
}

@Suite struct NoisyTenantCheckTests {
    private let batch: [Subject] = [.client("batch"), .table("t")]

    @Test func aSurgeAcrossRoutersIsReportedUntilItEnds() {
        var tenants = Tenants()
        tenants.run(10, ["shop": 100, "batch": 10])
        #expect(tenants.run(10, ["shop": 100, "batch": 600]).last == batch)
        #expect(Set(tenants.run(900, ["shop": 100, "batch": 600])) == [batch])
        #expect(tenants.run(10, [:]).last == [])
    }

    @Test func theMainApplicationIsNotNoisy() {
        var tenants = Tenants()
        #expect(tenants.run(60, ["shop": 5_000, "batch": 100]).joined().isEmpty)
        #expect(tenants.run(60, ["shop": 10_000, "batch": 100]).joined().isEmpty)
        #expect(tenants.run(60, ["import": 90_000, "probe": 1]).joined().isEmpty)
    }

    @Test func lightLoadAndBurstsAreIgnored() {
        var tenants = Tenants()
        tenants.run(10, ["shop": 20])
        #expect(tenants.run(30, ["shop": 20, "batch": 400]).joined().isEmpty)
        #expect(tenants.run(2, ["shop": 20, "batch": 9_000]).joined().isEmpty)
        #expect(tenants.run(30, ["shop": 20]).joined().isEmpty)
    }

    @Test func lastingLoadBecomesUsual() {
        var tenants = Tenants()
        tenants.run(10, ["shop": 100])
        #expect(tenants.run(3_590, ["shop": 100, "batch": 1 << 60]).last == batch)
        #expect(tenants.run(60, ["shop": 100, "batch": 1 << 60]).last == [])
    }
}
