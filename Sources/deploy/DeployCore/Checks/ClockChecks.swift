import KVBase

/// Bounds on a host's wall clock minus kvctl's monotonic clock, in microseconds. A slow connection widens the bounds,
/// so it can hide clock skew but never cause a false report.
public struct ClockReading: Hashable, Sendable {
    fileprivate var lowest: Int64
    fileprivate var highest: Int64
    /// Whether the kernel reports NTP synchronization; nil if unknown.
    public var isSynchronized: Bool?

    /// Creates a reading from the host's wall clock time in `microseconds`, which the host read between kvctl's
    /// monotonic times `sent` and `received`.
    public init(microseconds: Int64, sent: Instant, received: Instant) {
        lowest = microseconds - Int64(received.nanoseconds / 1_000)
        highest = microseconds - Int64(sent.nanoseconds / 1_000)
    }

    public var uncertainty: Int64 { highest - lowest }

    /// Returns the microseconds by which this clock is certainly ahead of `other`: negative if it is certainly behind,
    /// and 0 if the bounds overlap.
    fileprivate func lead(over other: ClockReading) -> Int64 {
        max(lowest - other.highest, 0) - max(other.lowest - highest, 0)
    }
}

enum ClockChecks {
    private static let skewMicrosecondsMax: Int64 = 300_000
    private static let remedy =
        "run chrony or systemd-timesyncd, with the same time servers on all hosts"

    static func findings(_ clocks: [String: ClockReading]) -> [CheckFinding] {
        let ordered = clocks.sorted { ($0.value.lowest, $0.key) < ($1.value.lowest, $1.key) }
        guard !ordered.isEmpty else { return [] }
        func skewed(from reference: (key: String, value: ClockReading)) -> [CheckFinding] {
            ordered.compactMap { host, clock in
                let lead = clock.lead(over: reference.value)
                guard abs(lead) > skewMicrosecondsMax else { return nil }
                return CheckFinding(
                    .failure, .clockSkew, host: host,
                    "the clock is at least \(abs(lead) / 1_000) ms \(lead > 0 ? "ahead of" : "behind") "
                        + "\(reference.key)'s; the limit is \(skewMicrosecondsMax / 1_000) ms",
                    remedy: remedy)
            }
        }
        // The median identifies outliers, but two clocks near it can still be too far apart.
        let outliers = skewed(from: ordered[ordered.count / 2])
        let drifting = clocks.filter { $0.value.isSynchronized == false }.keys.sorted().map {
            CheckFinding(
                .warning, .clockSync, host: $0, "the clock is not synchronized", remedy: remedy)
        }
        return (outliers.isEmpty ? skewed(from: ordered[0]) : outliers) + drifting
    }
}
