// The metrics of the disks' schedulers.

import Metrics
import NodeCore

struct BackgroundIOMetrics: Sendable {
    /// The background I/O metrics of one disk. The arrays are indexed by `IOClass`.
    struct OfDisk {
        let bytes: [Counter]
        let rates: [Gauge]
        let servedBytes: Counter
        let timeLimit: Gauge
    }

    private let registry: MetricsRegistry

    let cpuLimit: Gauge

    init(_ registry: MetricsRegistry) {
        self.registry = registry
        cpuLimit = registry.gauge(
            "kvnode_background_cpu_limit_millicores",
            "The thousandths of a core that copies, scans and scrubs may use now; 0 means unlimited."
        )
    }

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
                "Bytes read for copies that are rate-limited by their receiver.", disk),
            timeLimit: registry.gauge(
                "kvnode_background_disk_limit_permille",
                "The thousandths of the time that background work may spend on the disk now; 0 means unlimited.",
                disk))
    }
}
