// The metrics of the disks' schedulers.

import Metrics
import NodeCore

struct BackgroundIOMetrics: Sendable {
    /// The background I/O metrics of one disk. The arrays are indexed by `IOClass`.
    struct OfDisk {
        let bytes: [Counter]
        let rates: [Gauge]
        let servedBytes: Counter
    }

    private let registry: MetricsRegistry

    init(_ registry: MetricsRegistry) { self.registry = registry }

    func register(disk path: String) -> OfDisk {
        let disk = MetricLabel("disk", path)
        return OfDisk(
            bytes: IOClass.allCases.map {
                registry.counter(
                    "kvnode_background_bytes_total", "Bytes copied or read by background work.",
                    disk, MetricLabel("class", $0.name))
            },
            rates: IOClass.allCases.map {
                registry.gauge(
                    "kvnode_background_limit_bytes_per_second",
                    "The rate that background work may use now; 16 GiB/s means unlimited.",
                    disk, MetricLabel("class", $0.name))
            },
            servedBytes: registry.counter(
                "kvnode_background_served_bytes_total",
                "Bytes read for copies that are rate-limited by their receiver.", disk))
    }
}
