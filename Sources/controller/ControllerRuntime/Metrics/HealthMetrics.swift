import HealthCore
import Metrics
import Synchronization

/// The health report as metrics. They are computed for each scrape, off the event loop.
final class HealthMetrics: Sendable {
    private let latest = Mutex<(report: HealthReport?, allowsNames: Bool)>((nil, false))

    init(_ registry: MetricsRegistry) {
        registry.collector(
            "kvcontroller_health", .gauge, "1 for the cluster's current health state, else 0."
        ) { [self] in
            guard let state = report?.state else { return [] }
            return HealthState.allCases.map {
                MetricSample(labels: [MetricLabel("state", $0.name)], value: $0 == state ? 1 : 0)
            }
        }
        registry.collector("kvcontroller_findings", .gauge, "Current findings of kvctl doctor.") {
            [self] in
            (report?.digests ?? []).flatMap { digest in
                digest.counts.sorted { $0.key < $1.key }.map { severity, count in
                    MetricSample(
                        labels: [
                            MetricLabel("code", digest.code.rawValue),
                            MetricLabel("severity", severity),
                        ], value: Double(count))
                }
            }
        }
        registry.collector(
            "kvcontroller_finding_info", .gauge,
            "What the current findings with a code are about; always 1."
        ) { [self] in
            digests.map { digest in
                MetricSample(
                    labels: [
                        MetricLabel("code", digest.code.rawValue),
                        MetricLabel("severity", digest.severity.name),
                        MetricLabel("nodes", digest.daemons), MetricLabel("tables", digest.tables),
                        MetricLabel("subjects", digest.others),
                    ], value: 1)
            }
        }
    }

    private var report: HealthReport? { latest.withLock { $0.report } }

    private var digests: [FindingDigest] {
        let (report, allowsNames) = latest.withLock { $0 }
        return report?.digests(omitting: allowsNames ? [] : [.table, .client]) ?? []
    }

    /// Sets the health report that the metrics export; nil, as on a standby, exports nothing. `allowsNames` permits
    /// labels with the names of tables and clients.
    func publish(_ report: HealthReport?, allowsNames: Bool = false) {
        latest.withLock { $0 = (report, allowsNames) }
    }
}
