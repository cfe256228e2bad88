import KVBase

/// Measures outages as stalls. A key's stall is the longest time from a request for the key to a successful reply. If a
/// request fails, its stall lasts until the next successful request for the same key.
struct StallMeter {
    /// The most keys for which stalls are tracked individually.
    private static let keysMax = 1 << 24

    /// For each key, the longest stall in microseconds, rounded up, plus one; 0 if the key was never requested.
    private var longest: [UInt32]
    private let isByKey: Bool
    /// For each key whose last request failed, when its first unsuccessful request was issued.
    private var failedSince: [UInt64: Instant] = [:]
    private var lastServed: Instant?
    /// The longest time in which no request at all succeeded.
    private(set) var silence = Nanoseconds.zero

    init(keys: Int) {
        isByKey = keys <= Self.keysMax
        longest = Array(repeating: 0, count: isByKey ? keys : 0)
    }

    /// Starts measuring `silence` at `time`, when the first request is issued. Later calls have no effect.
    mutating func asked(at time: Instant) {
        if lastServed == nil { lastServed = time }
    }

    mutating func served(_ key: UInt64, askedAt: Instant, now: Instant) {
        if let lastServed { silence = max(silence, now - lastServed) }
        lastServed = now
        let since = failedSince.isEmpty ? nil : failedSince.removeValue(forKey: key)
        recordStall(key, now - min(askedAt, since ?? askedAt))
    }

    mutating func failed(_ key: UInt64, askedAt: Instant) {
        failedSince[key] = min(askedAt, failedSince[key] ?? askedAt)
    }

    /// Ends the measurement. The current silence, and the stalls of keys whose last request failed, count as lasting
    /// until `now`.
    mutating func finish(now: Instant) {
        if let lastServed { silence = max(silence, now - lastServed) }
        for (key, since) in failedSince { recordStall(key, now - since) }
        failedSince.removeAll()
    }

    /// A histogram of the longest stall of each requested key, in nanoseconds. It is empty if the run has more than
    /// `keysMax` keys.
    var byKey: LogLinearHistogram {
        var stalls = LogLinearHistogram()
        for stall in longest where stall > 0 { stalls.record(UInt64(stall - 1) * 1_000) }
        return stalls
    }

    private mutating func recordStall(_ key: UInt64, _ stall: Nanoseconds) {
        guard isByKey, key < UInt64(Self.keysMax) else { return }
        if key >= UInt64(longest.count) {
            // A record that the run added.
            longest.append(contentsOf: repeatElement(0, count: Int(key) + 1 - longest.count))
        }
        let micros = UInt32(clamping: (stall.count + 999) / 1_000 + 1)
        if micros > longest[Int(key)] { longest[Int(key)] = micros }
    }
}
