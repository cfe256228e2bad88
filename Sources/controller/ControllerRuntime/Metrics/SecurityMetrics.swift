import ControllerCore
import KVBase
import Metrics
import SecurityCore

/// The metrics of the cluster's security, which the active controller exports.
struct SecurityMetrics: Sendable {
    private static let modes: [SecurityMode] = [.open, .accept, .require]

    private let modes: [Gauge]
    private let admitted: Counter
    private let refused: Counter
    private let tokens: Gauge
    let failedLogins: Counter
    /// Exports the metrics only while this controller is active.
    private let active = MetricsSwitch()

    init(_ registry: MetricsRegistry) {
        let active = active
        modes = Self.modes.map {
            registry.gauge(
                "kvcontroller_security_mode",
                "1 for the cluster's authentication mode: off (open), optional (accept) or required (require).",
                MetricLabel("mode", $0.name), shownBy: active)
        }
        let help = "Requests for certificates."
        admitted = registry.counter(
            "kvcontroller_admissions_total", help, MetricLabel("result", "admitted"))
        refused = registry.counter(
            "kvcontroller_admissions_total", help, MetricLabel("result", "refused"))
        failedLogins = registry.counter(
            "kvcontroller_failed_logins_total", "Failed password logins of the console and kvctl.")
        tokens = registry.gauge(
            "kvcontroller_join_tokens", "Join tokens that can still be used.", shownBy: active)
    }

    func count(_ result: Result<CertificateGrant?, DatabaseError>) {
        if case .success = result { admitted.increment() } else { refused.increment() }
    }

    /// Sets the gauges of the security mode and of usable join tokens. `clock` is in milliseconds since 1970.
    func update(_ security: Security, clock: UInt64) {
        for (gauge, mode) in zip(modes, Self.modes) {
            gauge.set(security.state.mode == mode ? 1 : 0)
        }
        tokens.set(Int64(security.tokens.count { $0.use == nil && clock < $0.end }))
        active.isOn = true
    }

    func standDown() { active.isOn = false }
}
