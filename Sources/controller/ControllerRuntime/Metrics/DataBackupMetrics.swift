import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import Metrics
import ShardCore

/// The metrics of the data backup as the active controller sees it. Nodes have their own.
struct DataBackupMetrics: Sendable {
    private let risk: Gauge
    private let objective: Gauge
    private let groupsLate: Gauge
    private let pagesDue: Gauge
    private let gap: Gauge
    private let catalogue: Gauge
    private let bytes: Gauge
    private let lastVerify: Gauge
    private let findings: Gauge
    private let lastDrill: Gauge
    private let failures: Counter
    /// Exports the metrics only while this controller maintains a data backup.
    private let enabled = MetricsSwitch()

    init(_ registry: MetricsRegistry) {
        risk = registry.gauge(
            "kv_data_backup_risk_seconds",
            "Current RPO: seconds of writes that may be lost if all nodes are lost, in the group that is furthest behind.",
            shownBy: enabled)
        objective = registry.gauge(
            "kv_data_backup_objective_seconds",
            "The RPO to expect: data-backup.interval plus one second.", shownBy: enabled)
        groupsLate = registry.gauge(
            "kv_data_backup_groups_late",
            "Groups whose data backup lags by more than data-backup.interval plus one second.",
            shownBy: enabled)
        pagesDue = registry.gauge(
            "kv_data_backup_ranges_lacking",
            "Key ranges that have no full copy in the data backup.",
            shownBy: enabled)
        gap = registry.gauge(
            "kv_data_backup_gap_seconds",
            "Age of a gap in the data backup, after which some table has no recovery point; 0 without one.",
            shownBy: enabled)
        catalogue = registry.gauge(
            "kv_data_backup_catalogue_timestamp_seconds",
            "When the catalogue of the backup was stored last, in seconds since 1970; 0: not since the start.",
            shownBy: enabled)
        bytes = registry.gauge(
            "kv_data_backup_stored_bytes", "Bytes of all objects of the backup.", shownBy: enabled)
        lastVerify = registry.gauge(
            "kv_data_backup_last_verify_timestamp_seconds",
            "When the data backup was last verified, in seconds since 1970; 0: not since the start.",
            shownBy: enabled)
        findings = registry.gauge(
            "kv_data_backup_verify_findings",
            "Objects that the last verification found damaged or missing.", shownBy: enabled)
        lastDrill = registry.gauge(
            "kv_data_backup_last_drill_timestamp_seconds",
            "When a restore drill last succeeded, in seconds since 1970; 0: none in the list of operations.",
            shownBy: enabled)
        failures = registry.counter(
            "kv_data_backup_upkeep_failures_total", "Failed checks of the backup by the controller."
        )
    }

    func update(_ controller: Controller, _ summary: DataBackupSummary?, now: Instant) {
        enabled.isOn = controller.hasDataBackup
        let lags = controller.dataBackup.elements.map { $0.lag(now: now) }
        risk.set(Int64((lags.max() ?? .zero).count / 1_000_000_000))
        let lagMax = controller.dataBackupLagMax
        objective.set(Int64(lagMax.count / 1_000_000_000))
        groupsLate.set(Int64(lags.count { $0 > lagMax }))
        pagesDue.set(
            controller.dataBackup.elements.reduce(0) { $0 + Int64($1.report?.pagesDue ?? 0) })
        // A table that has no copy yet has lost nothing.
        let since = summary?.holes.map(\.known.time).filter { $0 > 0 }.min()
        let clock = EventLoop.wallClockNanoseconds()
        gap.set(Int64(since.map { (clock - min($0, clock)) / 1_000_000_000 } ?? 0))
        catalogue.set(Int64((summary?.at ?? 0) / 1_000))
        bytes.set(Int64(clamping: summary?.bytes ?? 0))
        let drill = controller.storedOperations.last {
            $0.record.kind == .drill && $0.record.step == .done
        }
        lastDrill.set(Int64((drill?.record.endedAt ?? 0) / 1_000))
    }

    func verified(_ result: DataVerificationView) {
        lastVerify.set(Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000))
        findings.set(Int64(result.findings.count))
    }

    func standDown() { enabled.isOn = false }

    func failed(_ error: DatabaseError) { failures.increment() }
}
