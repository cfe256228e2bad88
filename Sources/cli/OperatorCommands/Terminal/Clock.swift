// Dates and times in UTC.

import FoundationEssentials

enum Clock {
    /// Parses an ISO 8601 date, or a date and time with a zone. Returns nil for anything else. The format is checked
    /// first, because Foundation would read any text that begins with a date as that day's midnight.
    static func date(_ text: String) -> Date? {
        let date: Date? =
            if text.wholeMatch(of: /\d{4}-\d\d?-\d\d?/) != nil {
                try? Date(text, strategy: .iso8601.year().month().day())
            } else if text.wholeMatch(of: /[\d-]+T[\d:]+(\.\d+)?(Z|[+-][\d:]+)/) != nil {
                try? Date(
                    text,
                    strategy: Date.ISO8601FormatStyle(
                        includingFractionalSeconds: text.contains(".")))
            } else {
                nil
            }
        return date.flatMap { (0..<1e12).contains($0.timeIntervalSince1970) ? $0 : nil }
    }

    /// The current time, in Unix milliseconds.
    static var now: UInt64 { UInt64(max(0, Date.now.timeIntervalSince1970) * 1_000) }

    /// Formats Unix milliseconds like `2026-03-01T12:00:00Z`. Nil and 0 become `never`.
    static func text(_ milliseconds: Int?) -> String {
        guard let milliseconds, milliseconds > 0 else { return "never" }
        return Date(timeIntervalSince1970: Double(milliseconds / 1_000)).formatted(.iso8601)
    }

    static func text(_ milliseconds: UInt64) -> String { text(Int(clamping: milliseconds)) }
}
