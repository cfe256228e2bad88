import EtcdMetadata
import Metrics

/// The metrics of a controller whose metadata is in etcd.
struct EtcdMetrics: Sendable {
    let isUp: Gauge
    let isElected: Gauge
    let isHistoryLost: Gauge
    private let requests: Counter
    private let failures: Counter
    private let images: Counter
    private let interruptions: Counter
    private let conflicts: Counter

    init(_ registry: MetricsRegistry) {
        isUp = registry.gauge(
            "kvcontroller_etcd_up", "1 while etcd is reachable and has free space, otherwise 0.")
        isElected = registry.gauge(
            "kvcontroller_etcd_elected", "1 while this controller holds the election key.")
        isHistoryLost = registry.gauge(
            "kvcontroller_etcd_history_lost",
            "1 once etcd was found to hold older metadata than before, or none.")
        requests = registry.counter(
            "kvcontroller_etcd_requests_total", "Requests to etcd, excluding those for the session."
        )
        failures = registry.counter(
            "kvcontroller_etcd_failures_total", "Requests that no endpoint answered in time.")
        images = registry.counter(
            "kvcontroller_etcd_images_total",
            "Full reads of the metadata: at startup, and after a compaction during an outage."
        )
        interruptions = registry.counter(
            "kvcontroller_etcd_watch_interruptions_total", "Interrupted etcd watches.")
        conflicts = registry.counter(
            "kvcontroller_etcd_conflicts_total",
            "etcd transactions that failed because of a conflict with another controller.")
    }

    func update(
        _ statistics: EtcdStatistics, isUp: Bool, isElected: Bool, isHistoryLost: Bool
    ) {
        self.isHistoryLost.set(isHistoryLost ? 1 : 0)
        self.isUp.set(isUp ? 1 : 0)
        self.isElected.set(isElected ? 1 : 0)
        raise(requests, to: statistics.requests)
        raise(failures, to: statistics.failures)
        raise(images, to: statistics.images)
        raise(interruptions, to: statistics.interruptions)
        raise(conflicts, to: statistics.conflicts)
    }

    private func raise(_ counter: Counter, to value: UInt64) {
        let known = counter.value
        if value > known { counter.increment(by: value - known) }
    }
}
