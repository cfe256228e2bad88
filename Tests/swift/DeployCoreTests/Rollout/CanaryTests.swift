// The comparison with the baseline: what counts as worse, and what is noise.

import DeployCore
import KVBase
import Testing

struct CanaryTests {
    private func window(
        requests: UInt64 = 1_000, buckets: [Int] = [5, 5, 5, 5, 5],
        errors: [UInt64] = [0, 0, 0, 0, 0],
        findings: [String: String]? = [:]
    ) -> HealthWindow {
        var (window, traffic) = (HealthWindow(), Traffic())
        // Earlier trouble must not count.
        traffic.record(9_000, bucket: 15, errors: 9_000)
        window.add(HealthSample(routers: ["a": traffic], findings: findings))
        for (bucket, errors) in zip(buckets, errors) {
            traffic.record(requests, bucket: bucket, errors: errors)
            window.add(HealthSample(routers: ["a": traffic], findings: findings))
        }
        return window
    }

    private func worse(
        _ after: HealthWindow, than before: HealthWindow? = nil, p99Max: Nanoseconds? = nil
    ) -> [RolloutStop.Cause] {
        Baseline(stored: Baseline(before ?? window()).stored)!.regressions(
            in: after, p99Max: p99Max
        ).map(\.signal)
    }

    @Test func latencyMustStayHigh() {
        let slow = window(buckets: [8, 8, 5, 8, 8])
        #expect(worse(slow) == [.latency])
        #expect(worse(slow, than: window(buckets: [5, 14, 5, 5, 5])) == [.latency])
        #expect(worse(slow, than: window(buckets: [5, 7, 5, 6, 5])) == [])
        #expect(worse(slow, p99Max: .milliseconds(25)) == [])
        #expect(worse(window(buckets: [7, 7, 7, 7, 7])) == [])
        #expect(worse(window(buckets: [14, 14, 14, 5, 5])) == [])
        #expect(worse(window(), than: window(buckets: [0, 0, 0, 0, 0])) == [])
    }

    @Test func idleClusterHasNoLatencyLimit() {
        let (idle, slow) = (window(requests: 0), window(buckets: [12, 12, 12, 12, 12]))
        #expect(
            worse(idle, than: idle) == [] && worse(idle) == [.traffic]
                && worse(slow, than: idle) == [])
        #expect(worse(slow, than: idle, p99Max: .milliseconds(50)) == [.latency])
        #expect(worse(window(requests: 1, errors: [1, 1, 1, 1, 1]), than: idle) == [.errors])
    }

    @Test func errorsMustRecurAndExceedTheBaseline() {
        let failing = window(errors: [9, 0, 9, 0, 9])
        #expect(worse(failing) == [.errors])
        #expect(worse(failing, than: window(errors: [5, 5, 5, 5, 5])) == [])
        #expect(worse(window(errors: [500, 0, 0, 0, 0])) == [])
    }

    @Test func onlyNewFailuresCount() {
        let lagging = window(findings: ["RK012": ""])
        #expect(worse(lagging) == [.health] && worse(window(findings: nil)) == [.health])
        #expect(worse(lagging, than: lagging) == [] && worse(window(findings: ["RK036": ""])) == [])
    }

    @Test func restartedRouterCountsFromZero() {
        var (after, fresh) = (window(), Traffic())
        fresh.record(10, bucket: 5)
        after.add(HealthSample(routers: ["a": fresh, "b": fresh], findings: [:]))
        #expect(Baseline(after) == Baseline(window()))
    }

    @Test func parsesMetrics() {
        let traffic = Traffic(
            metrics: """
                # TYPE kvrouter_requests_total counter
                kvrouter_requests_total{op="get",result="ok"} 90
                kvrouter_requests_total{op="put",result="invalid"} 7
                kvrouter_requests_total{op="put",result="unavailable"} 3
                kvrouter_requests_total{op="put",result="failed"} 18446744073709551615
                kvrouter_requests_shed_total{reason="node_full"} 5
                kvrouter_request_duration_seconds_bucket{op="get",le="0.0001"} 1
                kvrouter_request_duration_seconds_bucket{op="get",le="0.0002"} 4
                kvrouter_request_duration_seconds_bucket{op="put",le="0.0001"} 2
                kvrouter_request_duration_seconds_bucket{op="list",le="0.0001"} 50
                """)
        #expect(
            traffic.requests == 100 && traffic.errors == 3 && traffic.buckets.prefix(2) == [3, 4])
    }
}
