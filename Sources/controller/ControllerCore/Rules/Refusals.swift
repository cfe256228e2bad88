// Deduplicates the reasons why rules cannot act: each is logged once, and its repetitions are counted.

import KVBase

struct Refusals: Sendable {
    /// What a refusal is about.
    enum Subject: Hashable, Sendable {
        case group(GroupID)
        case shard(ShardID)
        case node(NodeID)
        case cluster
    }

    struct Refusal: Sendable {
        var rule: RuleName
        var subject: Subject
        /// The refusal's message without its changing numbers, which is used to recognize repetitions.
        var fingerprint: String
        /// The number of the event log entry (`Decision`) that logged the refusal.
        var decision: UInt64
        /// How often the refusal was repeated since it was logged, counted at most once a minute.
        var repeats = 0
        /// When the last counted repetition occurred.
        var at: Instant
        var loggedAt: Instant
    }

    /// The most refusals that are remembered. Further ones are not logged.
    private static let countMax = 4_096
    /// How long a rule skips a subject after a refusal.
    private static let interval = Nanoseconds.seconds(60)
    /// How long a refusal is remembered. It is logged again if it has not recurred for this long, or if its entry is
    /// this old and is no longer in the event log.
    private static let memory = Nanoseconds.seconds(3_600)

    /// The remembered refusals, oldest first.
    private(set) var list: [Refusal] = []

    /// Whether a rule must skip the subject because it recently failed to act on it.
    func isRecent(_ rule: RuleName, _ subject: Subject, now: Instant) -> Bool {
        list.contains {
            $0.rule == rule && $0.subject == subject && now - $0.at < Self.interval
        }
    }

    /// Forgets the refusals of the given rules, so that they retry at once. Called when an obstacle has gone.
    mutating func forget(of rules: [RuleName]) { list.removeAll { rules.contains($0.rule) } }

    /// Records a refusal, and returns whether it is new and must be logged, as entry number `decision`. `oldest` is the
    /// number of the first entry that is still in the log.
    mutating func record(
        _ rule: RuleName, _ subject: Subject, _ text: String, decision: UInt64, oldest: UInt64,
        now: Instant
    ) -> Bool {
        list.removeAll {
            now - $0.at >= Self.memory
                || $0.decision < oldest && now - $0.loggedAt >= Self.memory
        }
        let words = Self.fingerprint(of: text)
        let known = list.firstIndex {
            $0.rule == rule && $0.subject == subject && $0.fingerprint == words
        }
        if let known {
            if now - list[known].at >= Self.interval {
                list[known].repeats += 1
                list[known].at = now
            }
            return false
        }
        guard list.count < Self.countMax else { return false }
        list.append(
            Refusal(
                rule: rule, subject: subject, fingerprint: words, decision: decision, at: now,
                loggedAt: now))
        return true
    }

    /// Returns the text with its IDs but without its ever-changing figures, so that repetitions are recognized.
    private static func fingerprint(of text: String) -> String {
        let things = ["group", "shard", "operation", "node", "replica", "disk"]
        let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
        var words: [Substring] = []
        var previous: Substring = ""
        var followsFigure = false
        for word in text.split(separator: " ") {
            let isFigure =
                word.first { $0 != "(" }?.isNumber == true && !things.contains { previous == $0 }
            let isUnit = followsFigure && units.contains { word.prefix(while: \.isLetter) == $0 }
            if !isFigure, !isUnit { words.append(word) }
            previous = word
            followsFigure = isFigure
        }
        return words.joined(separator: " ")
    }
}
