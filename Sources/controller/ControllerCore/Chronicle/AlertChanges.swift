// Alerts of Prometheus, as Alertmanager tells of them: when one begins and when it is over, once each.

import KVBase

public struct Alert: Hashable, Sendable {
    /// With its labels: what tells it from others.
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
    /// Further ones are not told of until some are over.
    private static let countMax = 200

    /// Those that fire, and the decision that told of each. For look-up only.
    private var told: [String: UInt64] = [:]

    /// `decisions`: what controllers before this one have told.
    init(_ decisions: [Decision]) {
        for decision in decisions {
            switch decision.kind {
            case .alert:
                if case .alert(let name, _) = decision.event { told[name] = decision.number }
            case .relief:
                if let known = told.first(where: { $0.value == decision.cause }) {
                    told[known.key] = nil
                }
            default: break
            }
        }
    }

    /// What is new, in the order of `alerts`. `next`: the number of the decision that tells the first of them; the others
    /// follow.
    mutating func news(of alerts: [Alert], next: UInt64) -> [FindingChanges.News] {
        var news: [FindingChanges.News] = []
        for alert in alerts {
            // Below level 6 the stored name ends at the first ": ", which labels may contain too.
            let name = alert.name.replacing(": ", with: ":\u{A0}")
            let event = ClusterEvent.alert(name: name, summary: alert.summary)
            if alert.isFiring, told[name] == nil, told.count < Self.countMax {
                told[name] = next + UInt64(news.count)
                news.append(.found(event, alert.links))
            } else if !alert.isFiring, let number = told.removeValue(forKey: name) {
                news.append(.over(event, alert.links, told: number))
            }
        }
        return news
    }
}
