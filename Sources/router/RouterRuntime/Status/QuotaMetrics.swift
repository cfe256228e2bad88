import Metrics
import RouterCore
import ShardCore
import Synchronization

enum QuotaMetrics {
    static func register(in registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_quota_limit", .gauge, "A quota's limit per second, over all routers."
        ) { samples(status) { Double($0.share.quota.limits[$1]) } }
        registry.collector(
            "kvrouter_quota_share_ratio", .gauge, "This router's share of a quota's limit."
        ) { samples(status) { Double($0.share.parts[$1]) / Double(QuotaShare.whole) } }
        registry.collector(
            "kvrouter_quota_used_total", .counter, "Requests or bytes charged to a quota."
        ) { samples(status) { Double($0.used[$1]) } }
        registry.collector(
            "kvrouter_quota_surcharges_total", .counter,
            "The part of a quota's usage that was charged for CPU time or written bytes."
        ) { samples(status) { Double($0.surcharged[$1]) } }
        registry.collector(
            "kvrouter_quota_refusals_total", .counter, "Commands refused by a quota."
        ) { samples(status) { Double($0.refused[$1]) } }
    }

    /// Returns a sample for each quota and resource that has a limit, with the number that `value` computes.
    private static func samples(
        _ status: RouterStatus, _ value: (QuotaLimiter.Statistics, QuotaResource) -> Double
    ) -> [MetricSample] {
        status.quotas.withLock { $0 }.flatMap { statistics in
            let quota = statistics.share.quota
            return QuotaResource.allCases.filter { quota.limits[$0] > 0 }.map { resource in
                MetricSample(
                    labels: [
                        MetricLabel("kind", quota.subject.kind.name),
                        MetricLabel("name", quota.subject.name),
                        MetricLabel("resource", resource.rawValue),
                    ], value: value(statistics, resource))
            }
        }
    }
}
