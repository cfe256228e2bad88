// Dates and times in UTC.

import FoundationEssentials

enum Clock {
    /// A day, or a time with its zone. The parsers alone would take any text that begins with a day for its midnight.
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

    /// Milliseconds since 1970.
    static var now: UInt64 { UInt64(max(0, Date.now.timeIntervalSince1970) * 1_000) }

    /// `2026-03-01T12:00:00Z`; `never` for 0.
    static func text(_ milliseconds: Int?) -> String {
        guard let milliseconds, milliseconds > 0 else { return "never" }
        return Date(timeIntervalSince1970: Double(milliseconds / 1_000)).formatted(.iso8601)
    }

    static func text(_ milliseconds: UInt64) -> String { text(Int(clamping: milliseconds)) }
}
