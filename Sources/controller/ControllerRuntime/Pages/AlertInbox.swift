import AdminHTTP
import ClusterReports
import ControllerCore
import EventLoop
import HealthCore
import KVBase
import Synchronization

/// Holds the alerts that Alertmanager posts to this controller, until the loop drains them. The admin server's thread
/// fills it.
final class AlertInbox: Sendable {
    /// How long an alert is retained. Every controller gets the alerts, so one that takes over within this time logs
    /// those that its predecessor missed.
    private static let retention = Nanoseconds.seconds(60)
    private static let countMax = 1_000
    private static let textBytesMax = 400
    /// The labels that are omitted from an alert's text, because they add nothing within one cluster.
    private static let common: Set<String> = ["alertname", "cluster", "job", "severity"]

    /// The fields that are needed from Alertmanager's webhook payload.
    private struct Notification: Decodable {
        struct Alert: Decodable {
            var status: String
            var labels: [String: String]
            var annotations: [String: String]?
        }

        var alerts: [Alert]
    }

    /// The latest state of each alert, by name.
    private let waiting = Mutex<[String: (alert: Alert, at: Instant)]>([:])
    private let received = Mutex(AlertingCheck.Heartbeats())

    var heartbeats: AlertingCheck.Heartbeats { received.withLock { $0 } }

    /// Any request counts as a heartbeat. Alertmanager's has the annotation `failing` of `KVWatchdog`.
    func receiveHeartbeat(_ body: Bytes) -> AdminResponse {
        let notification: Notification? = try? AdminJSON.decode(body)
        let failing = Self.plain(notification?.alerts.first?.annotations?["failing"] ?? "")
            .split(separator: " ").map(String.init)
        received.withLock { $0 = .init(count: $0.count + 1, failing: failing) }
        return .text("noted\n")
    }

    func receive(_ body: Bytes) -> AdminResponse {
        guard let notification: Notification = try? AdminJSON.decode(body) else {
            return .text("the request body is not an Alertmanager notification\n", status: 400)
        }
        let now = EventLoop.monotonicNow()
        let fits = waiting.withLock { waiting in
            waiting = waiting.filter { now - $0.value.at <= Self.retention }
            guard waiting.count + notification.alerts.count <= Self.countMax else { return false }
            for alert in notification.alerts.map(Self.alert) { waiting[alert.name] = (alert, now) }
            return true
        }
        return fits
            ? .text("noted\n") : .text("too many alerts are queued; retry later\n", status: 503)
    }

    func drain() -> [Alert] {
        let now = EventLoop.monotonicNow()
        return waiting.withLock { waiting in
            defer { waiting.removeAll() }
            return waiting.values.filter { now - $0.at <= Self.retention }
                .sorted { ($0.at, $0.alert.name) < ($1.at, $1.alert.name) }.map(\.alert)
        }
    }

    /// Converts an alert from Alertmanager's format. Its labels become part of its name, as in `KVDiskLow (disk 0,
    /// instance node-3:7400)`.
    private static func alert(_ alert: Notification.Alert) -> Alert {
        let labels = alert.labels.filter { !common.contains($0.key) }.sorted { $0.key < $1.key }
            .map { "\($0.key) \($0.value)" }
        let name = alert.labels["alertname"] ?? "alert"
        return Alert(
            name: plain(labels.isEmpty ? name : "\(name) (\(labels.joined(separator: ", ")))"),
            summary: plain(alert.annotations?["summary"] ?? ""), isFiring: alert.status == "firing",
            links: EventLinks(alertLabels: alert.labels.mapValues(plain)))
    }

    /// Reduces `text` to one line of bounded length.
    private static func plain(_ text: String) -> String {
        String(
            decoding: text.utf8.prefix(textBytesMax).map { $0 < 0x20 ? 0x20 : $0 }, as: UTF8.self)
    }
}
