import EventLoop
import KVBase
import Metrics

/// The metrics of the metadata backup. Its gauges are exported only by an active controller that has a backup.
struct BackupMetrics: Sendable {
    static let reasons = ["unavailable", "refused", "storage", "other"]

    let lastSuccess: Gauge
    let revision: Gauge
    let lag: Gauge
    let bytes: Counter
    let objects: Counter
    private let failures: [Counter]
    private let lastVerify: Gauge
    private let verifiedObjects: Gauge
    private let findings: Gauge
    /// Exports the metrics only while this controller writes a backup.
    let enabled = MetricsSwitch()

    init(_ registry: MetricsRegistry) {
        lastSuccess = registry.gauge(
            "kvcontroller_backup_last_success_timestamp_seconds",
            "When the metadata backup was last up to date, in seconds since 1970; 0: not since the start.",
            shownBy: enabled)
        revision = registry.gauge(
            "kvcontroller_backup_revision", "The newest revision that the backup holds.",
            shownBy: enabled)
        lag = registry.gauge(
            "kvcontroller_backup_lag_seconds",
            "Age of the oldest change that is not in the backup; 0 when it holds everything.",
            shownBy: enabled)
        bytes = registry.counter(
            "kvcontroller_backup_bytes_total", "Compressed bytes written to the metadata backup.")
        objects = registry.counter(
            "kvcontroller_backup_objects_total", "Objects written to the backup.")
        lastVerify = registry.gauge(
            "kvcontroller_backup_last_verify_timestamp_seconds",
            "When the backup was last verified by this controller, in seconds since 1970; 0: not since the start.",
            shownBy: enabled)
        verifiedObjects = registry.gauge(
            "kvcontroller_backup_verified_objects",
            "Objects read by the last metadata backup verification.",
            shownBy: enabled)
        findings = registry.gauge(
            "kvcontroller_backup_verify_findings",
            "Corrupt objects and gaps found by the last metadata backup verification.",
            shownBy: enabled)
        failures = Self.reasons.map {
            registry.counter(
                "kvcontroller_backup_failures_total", "Failed accesses to the backup.",
                MetricLabel("reason", $0))
        }
    }

    func verified(_ result: BackupVerificationView) {
        lastVerify.set(Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000))
        verifiedObjects.set(Int64(result.objects))
        findings.set(Int64(result.findings.count))
    }

    func failed(_ error: DatabaseError) {
        let reason =
            switch error.code {
            case .unavailable, .deadlineExceeded, .overloaded: 0
            case .refused, .invalidRequest: 1
            case .storageFailed: 2
            default: 3
            }
        failures[reason].increment()
    }
}
