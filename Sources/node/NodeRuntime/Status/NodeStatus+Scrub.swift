// The metrics and watchdog progress of scrubs, which verify the checksums of stored data.

import KVBase
import Metrics

extension NodeStatus {
    func registerScrubs(in registry: MetricsRegistry, period: Nanoseconds) {
        let period = Double(period.count) / 1e9
        registry.gauge(
            "kvnode_scrub_period_seconds",
            "Interval between scrubs; 0 if automatic scrubs are disabled."
        ) { period }
        func family(
            _ name: String, _ type: MetricsRegistry.FamilyType, _ help: String,
            _ value: @escaping @Sendable (DiskScrub) -> Double
        ) {
            registry.collector(name, type, help) { [self] in
                read().disks.map {
                    MetricSample(labels: [MetricLabel("disk", $0.path)], value: value($0.scrub))
                }
            }
        }
        family(
            "kvnode_scrub_last_success_timestamp_seconds", .gauge,
            "When the disk last passed a scrub; if it never has, when it was first"
                + " opened."
        ) { Double($0.record.since) }
        family(
            "kvnode_scrub_bytes_total", .counter,
            "Bytes read by scrubs (background checksum verification)."
        ) {
            Double($0.allBytes)
        }
        family("kvnode_scrub_running", .gauge, "1 while the disk is being scrubbed.") {
            $0.isRunning ? 1 : 0
        }
    }

    /// A progress counter of the scrub of disk `index`, for the watchdog; nil unless the scrub is computing.
    func scrubProgress(_ index: Int) -> UInt64? {
        read().disks.first { $0.index == index }?.scrub.progress
    }
}
