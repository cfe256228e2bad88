// Client response statistics, aggregated over routers.

import AdminAPI

public struct ResponseReport {
    public typealias Trouble = ResponseStatisticsView.Interval

    private static let stepMs = 300_000.0

    public private(set) var commands = 0.0
    /// Commands that failed, but not by what their client asked for.
    public private(set) var errors = 0.0
    /// The estimated p99 latency; nil when no node was asked.
    public private(set) var slowestPercentMs: Double?
    /// In the order of time.
    public private(set) var troubles: [Trouble] = []
    /// That these are of: a day, or as long as the oldest router runs.
    public private(set) var troubleSeconds = 0.0
    /// Routers of a version that does not tell it.
    public private(set) var without: [String] = []

    /// Nil when none of them tells it.
    init?(_ routers: [DaemonPage]) {
        var durations: [Int: Double] = [:]
        var troubles: [Int: Trouble] = [:]
        for router in routers {
            let responses = router.page["answers"]
            guard let commands = responses["commands"].number else {
                without.append(router.name)
                continue
            }
            self.commands += commands
            errors += responses["errors"].number ?? 0
            troubleSeconds = max(troubleSeconds, (responses["troubles_ms"].number ?? 0) / 1_000)
            for bucket in responses["durations"].elements {
                durations[bucket["above_us"].int ?? 0, default: 0] += bucket["count"].number ?? 0
            }
            // By whole steps, so that those of all routers still meet.
            let lead = Int((Double(router.lead) / Self.stepMs).rounded()) &* Int(Self.stepMs)
            for told in responses["troubles"].elements {
                let at = (told["at"].int ?? 0) &- lead
                troubles[at, default: Trouble(at: at)].slow += told["slow"].number ?? 0
                troubles[at, default: Trouble(at: at)].errors += told["errors"].number ?? 0
            }
        }
        guard without.count < routers.count else { return nil }
        self.troubles = troubles.values.sorted { $0.at < $1.at }
        slowestPercentMs = Self.slowestPercent(durations.sorted { $0.key < $1.key })
    }

    /// `buckets`: by the microseconds above which they begin. Each ends where the next begins, and is taken to be
    /// filled evenly; the last one has no end.
    private static func slowestPercent(_ buckets: [(key: Int, value: Double)]) -> Double? {
        var faster = buckets.reduce(0) { $0 + $1.value } * 0.99
        for (index, bucket) in buckets.enumerated() where bucket.value > 0 {
            guard faster <= bucket.value else {
                faster -= bucket.value
                continue
            }
            let (start, end) = (
                Double(bucket.key), Double(buckets[min(index + 1, buckets.count - 1)].key)
            )
            return (start + (end - start) * faster / bucket.value) / 1_000
        }
        return nil
    }

    var view: ResponseStatisticsView {
        ResponseStatisticsView(
            commands: commands, errors: errors, slowestPercentMs: Nullable(slowestPercentMs),
            troubleSeconds: troubleSeconds, troubles: troubles, without: without)
    }
}
