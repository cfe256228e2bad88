// Wall-clock timestamps, used for record expiry times.

/// A wall-clock time, in whole milliseconds since 1970.
public struct Timestamp: Hashable, Comparable, Sendable {
    public var milliseconds: UInt64
    public init(milliseconds: UInt64) { self.milliseconds = milliseconds }
    /// Later than every real time. It means that there is no deadline.
    public static let never = Timestamp(milliseconds: .max)

    /// Creates the timestamp of a sequencer's time, rounded down to the millisecond. It may be ahead of the wall clock.
    public init(_ sequencer: Sequencer) { milliseconds = sequencer.time / 1_000_000 }

    /// The time in RFC 3339 form, in UTC: `2026-03-01T12:00:00.250Z`.
    public var utc: String {
        let seconds = milliseconds / 1_000
        // Eras of 400 years, which begin with March: then leap days come last in their year.
        let days = seconds / 86_400 + 719_468
        let (era, day) = (days / 146_097, days % 146_097)
        let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365
        let dayOfYear = day - (365 * year + year / 4 - year / 100)
        let month = (5 * dayOfYear + 2) / 153
        let isNextYear = month >= 10
        func two(_ number: UInt64) -> String { zeroPadded(number, digits: 2) }
        return zeroPadded(era * 400 + year + (isNextYear ? 1 : 0), digits: 4) + "-"
            + two(isNextYear ? month - 9 : month + 3) + "-"
            + two(dayOfYear - (153 * month + 2) / 5 + 1) + "T"
            + two(seconds / 3_600 % 24) + ":" + two(seconds / 60 % 60) + ":"
            + two(seconds % 60) + "." + zeroPadded(milliseconds % 1_000, digits: 3) + "Z"
    }

    public static func < (left: Timestamp, right: Timestamp) -> Bool {
        left.milliseconds < right.milliseconds
    }

    /// Adds milliseconds, saturating at `never`.
    public static func + (left: Timestamp, milliseconds: UInt64) -> Timestamp {
        let (sum, overflow) = left.milliseconds.addingReportingOverflow(milliseconds)
        return overflow ? .never : Timestamp(milliseconds: sum)
    }
}
