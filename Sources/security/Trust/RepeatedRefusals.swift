import KVBase

/// Detects hosts whose connections keep being refused. A refused daemon retries every second or two, possibly for days.
struct RepeatedRefusals {
    /// A host and the reason for its refusal, without the remedy after the semicolon, which only some messages include.
    private struct Cause: Hashable {
        var host: String
        var text: Substring
    }

    private static let retention = Nanoseconds.seconds(10)
    /// The fewest refusals that count as persistent. Fewer may be transient, as during a certificate rotation.
    private static let countMin = 3
    private static let kindsMax = 100

    private var seen: [Cause: (reason: String, count: Int, at: Instant)] = [:]

    mutating func record(_ host: String, _ reason: String, now: Instant) {
        seen = seen.filter { now - $0.value.at <= Self.retention }
        let cause = Cause(host: host, text: reason.prefix { $0 != ";" })
        let known = seen[cause]
        guard known != nil || seen.count < Self.kindsMax else { return }
        let fuller = known.map { $0.reason.count > reason.count ? $0.reason : reason }
        seen[cause] = (fuller ?? reason, (known?.count ?? 0) + 1, now)
    }

    func list(now: Instant) -> [(host: String, reason: String)] {
        seen.filter { $0.value.count >= Self.countMin && now - $0.value.at <= Self.retention }
            .map { ($0.key.host, $0.value.reason) }.sorted { $0 < $1 }
    }
}
