// Logs each Prometheus alert from Alertmanager once when it fires, and once when it resolves.

public struct Alert: Hashable, Sendable {
    /// The alert's name followed by its labels, which together identify it.
    public var name: String
    public var summary: String
    public var isFiring: Bool
    public var links: EventLinks

    public init(name: String, summary: String, isFiring: Bool, links: EventLinks = EventLinks()) {
        self.name = name
        self.summary = summary
        self.isFiring = isFiring
        self.links = links
    }
}

struct AlertChanges: Sendable {
    /// The most firing alerts that are tracked. Further alerts are not logged until some resolve.
    private static let countMax = 200

    /// The firing alerts, each with the number of the decision that logged it. Its iteration order is never used.
    private var loggedAs: [String: UInt64] = [:]

    /// Resumes from the decision log of earlier controllers, so that no alert is logged twice.
    init(_ decisions: [Decision]) {
        for decision in decisions {
            switch decision.kind {
            case .alert:
                if case .alert(let name, _) = decision.event { loggedAs[name] = decision.number }
            case .relief:
                if let known = loggedAs.first(where: { $0.value == decision.cause }) {
                    loggedAs[known.key] = nil
                }
            default: break
            }
        }
    }

    /// Returns the alerts that began or stopped firing, in order, and records them as logged. The caller must log them
    /// as consecutive entries, starting at number `next`.
    mutating func changesToLog(of alerts: [Alert], next: UInt64) -> [FindingChanges.News] {
        var news: [FindingChanges.News] = []
        for alert in alerts {
            // The stored name identifies the alert, so it must be spelled as controllers of release 0.5 spell it.
            let name = alert.name.replacing(": ", with: ":\u{A0}")
            let event = ClusterEvent.alert(name: name, summary: alert.summary)
            if alert.isFiring, loggedAs[name] == nil, loggedAs.count < Self.countMax {
                loggedAs[name] = next + UInt64(news.count)
                news.append(.found(event, alert.links))
            } else if !alert.isFiring, let number = loggedAs.removeValue(forKey: name) {
                news.append(.resolved(event, alert.links, loggedAs: number))
            }
        }
        return news
    }
}
