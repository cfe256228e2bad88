// The health report as metrics. They are computed for each scrape, off the event loop.

import HealthCore
import Metrics
import Synchronization

final class HealthMetrics: Sendable {
    private let latest = Mutex<HealthReport?>(nil)
    /// The routers whose last report had `metrics.names` off. One that is down stays here.
    private let hidingRouters = Mutex<Set<String>>([])
    private let exportsNames: Bool

    /// `exportsNames`: this controller's own setting `metrics.names`.
    init(_ registry: MetricsRegistry, exportsNames: Bool) {
        self.exportsNames = exportsNames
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
            (report?.digests(omitting: hiddenKinds) ?? []).map { digest in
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

    private var report: HealthReport? { latest.withLock { $0 } }

    private var hiddenKinds: Set<Subject.Kind> {
        exportsNames && hidingRouters.withLock { $0.isEmpty } ? [] : [.table, .client]
    }

    /// Setting `metrics.names` on the routers alone must suffice, as it did when only they exported names.
    func router(_ name: String, hidesNames: Bool) {
        hidingRouters.withLock { routers in
            if hidesNames { routers.insert(name) } else { routers.remove(name) }
        }
    }

    /// Nil on a standby, which exports none of these.
    func publish(_ report: HealthReport?) { latest.withLock { $0 = report } }
}
