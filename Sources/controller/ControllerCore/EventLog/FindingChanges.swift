// Logs the start and the end of findings that last.

import KVBase

/// A finding as `kvctl doctor` shows it.
public struct ObservedFinding: Hashable, Sendable {
    /// The finding's code, such as `RK020`.
    public var code: String
    public var text: String
    public var links: EventLinks

    public init(code: String, text: String, links: EventLinks) {
        self.code = code
        self.text = text
        self.links = links
    }
}

struct FindingChanges: Sendable {
    enum News: Hashable, Sendable {
        case found(ClusterEvent, EventLinks)
        /// A finding or alert was resolved. `loggedAs` is the number of the log entry that reported it.
        case resolved(ClusterEvent, EventLinks, loggedAs: UInt64)
    }

    private struct Identity: Hashable, Sendable {
        var code: String
        var subjects: [EventLinks.Link]
    }

    private struct Known: Sendable {
        var links: EventLinks
        var code: String
        var text: String
        /// Whether the finding is currently present. `since` is when that last changed.
        var isPresent = true
        var since: Instant
        /// The number of the decision that logged the finding, or 0 if none has.
        var loggedAs: UInt64 = 0
        /// Whether the finding was logged earlier, and then logged as resolved.
        var wasResolved = false
        var throttle = LogThrottle(longest: .seconds(600))

        var identity: Identity { Identity(code: code, subjects: links.primary) }
    }

    private static let patience = Nanoseconds.seconds(10)
    /// A resolved finding and its recurrence count are forgotten after this time.
    private static let memory = Nanoseconds.seconds(1_800)
    /// The most findings of one code that are logged as unresolved at the same time. A rack failure causes thousands.
    private static let countMax = 8
    /// The most findings of one code that are tracked. Resolved findings count too, so that a stream of new findings
    /// cannot flood the log.
    private static let rememberedMax = 32

    private var known: [Known] = []

    /// Resumes from the decision log of earlier controllers, so that no finding is logged twice. An entry
    /// that was stored without links cannot be matched with a finding, and is ignored.
    init(_ decisions: [Decision]) {
        let over = Set(decisions.filter { $0.kind == .relief }.map(\.cause))
        for decision in decisions where decision.kind == .finding && !over.contains(decision.number)
        {
            guard case .finding(let code, let text) = decision.event, let links = decision.links
            else { continue }
            var one = Known(links: links, code: code, text: text, since: .origin)
            one.loggedAs = decision.number
            known.append(one)
        }
    }

    /// Returns the findings that have appeared or been resolved for long enough to be logged. `findings` must list all
    /// current ones. The caller logs the results as consecutive entries, starting at number `next`.
    mutating func changesToLog(of findings: [ObservedFinding], next: UInt64, now: Instant) -> [News]
    {
        // For look-up only.
        var indexes: [Identity: Int] = [:]
        var counts: [String: (open: Int, all: Int)] = [:]
        for (index, one) in known.enumerated() {
            indexes[one.identity] = index
            counts[one.code, default: (0, 0)].all += 1
            if one.isPresent || one.loggedAs != 0 { counts[one.code, default: (0, 0)].open += 1 }
        }
        var found: Set<Int> = []
        for finding in findings {
            let text = finding.text
            let identity = Identity(code: finding.code, subjects: finding.links.primary)
            let (open, all) = counts[finding.code] ?? (0, 0)
            if let index = indexes[identity] {
                // Once logged, the text stays, so that the entry for the resolution repeats it.
                if found.insert(index).inserted, known[index].loggedAs == 0 {
                    known[index].text = text
                    known[index].links = finding.links
                }
            } else if open < Self.countMax, all < Self.rememberedMax {
                indexes[identity] = known.count
                counts[finding.code] = (open + 1, all + 1)
                found.insert(known.count)
                known.append(
                    Known(links: finding.links, code: finding.code, text: text, since: now))
            }
        }
        var news: [News] = []
        for index in known.indices {
            let isPresent = found.contains(index)
            if known[index].isPresent != isPresent {
                (known[index].isPresent, known[index].since) = (isPresent, now)
            }
            let one = known[index]
            guard isPresent != (one.loggedAs != 0), now - one.since >= Self.patience,
                one.throttle.allows(now)
            else { continue }
            known[index].loggedAs = isPresent ? next + UInt64(news.count) : 0
            if !isPresent { known[index].wasResolved = true }
            known[index].throttle.recordEntry(now)
            let event = ClusterEvent.finding(code: one.code, message: one.text)
            news.append(
                isPresent
                    ? .found(event, one.links) : .resolved(event, one.links, loggedAs: one.loggedAs)
            )
        }
        known.removeAll {
            !$0.isPresent && $0.loggedAs == 0 && (!$0.wasResolved || now - $0.since >= Self.memory)
        }
        return news
    }
}
