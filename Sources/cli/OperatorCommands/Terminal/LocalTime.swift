import FoundationEssentials
import Glibc
import KVBase
import Quantities

/// A point in time, formatted in the time zone of this machine.
struct LocalTime {
    /// The date and zone, such as `2026-03-01, UTC+01:00`.
    let day: String
    /// The time of day, such as `18:30:05`.
    let clock: String

    init(milliseconds: Int) {
        let fields = Self.fields(time_t(milliseconds / 1_000))
        func padded(_ number: Int32, _ count: Int = 2) -> String {
            zeroPadded(number, digits: count)
        }
        let offset = Int32(abs(fields.tm_gmtoff) / 60)
        day =
            "\(padded(fields.tm_year + 1_900, 4))-\(padded(fields.tm_mon + 1))-\(padded(fields.tm_mday)), "
            + "UTC\(fields.tm_gmtoff < 0 ? "-" : "+")\(padded(offset / 60)):\(padded(offset % 60))"
        clock = [fields.tm_hour, fields.tm_min, fields.tm_sec].map { padded($0) }
            .joined(separator: ":")
    }

    /// Parses a time up to `now` (Unix seconds) into Unix milliseconds, or returns nil. It accepts
    /// `yesterday`, `today 18:30`, `18:30` (the most recent one), `2026-03-01`,
    /// `2026-03-01 18:30:05`, `2h` (ago) and `2026-03-01T17:30:00Z`.
    static func past(_ text: String, now: time_t) -> UInt64? {
        resolve(text, now, isPast: true).flatMap { $0 <= now ? UInt64($0) * 1_000 : nil }
    }

    /// Parses a time after `now` (Unix seconds) into Unix milliseconds, or returns nil. Besides dates, it accepts
    /// `tomorrow`, `18:30` (the next one), `march` (its first day) and `90d` (from now).
    static func future(_ text: String, now: time_t) -> UInt64? {
        resolve(text, now, isPast: false).flatMap { $0 > now ? UInt64($0) * 1_000 : nil }
    }

    private static func resolve(_ text: String, _ now: time_t, isPast: Bool) -> time_t? {
        if let distance = Quantity.distance(text) {
            return isPast ? now - min(now, time_t(distance)) : now + time_t(distance)
        }
        if let date = try? Date(text, strategy: .iso8601) {
            // Foundation would read the 30th of February as a day in March.
            guard resolve("\(text.prefix(10)) 23:00", now, isPast: isPast) != nil else {
                return nil
            }
            return sinceEpoch(time_t(date.timeIntervalSince1970))
        }
        var words = text.split { $0 == " " || $0 == "T" }
        guard let first = words.first else { return nil }
        var fields = self.fields(now)
        let isDay = day(first, into: &fields) || !isPast && nextMonth(first, into: &fields)
        if isDay { words.removeFirst() }
        guard words.count <= 1, clock(words.first ?? "00:00", into: &fields) else { return nil }
        let (month, date) = (fields.tm_mon, fields.tm_mday)
        fields.tm_isdst = -1
        var time = mktime(&fields)
        // Reject dates such as 30 February, which `mktime` normalizes. Yesterday and tomorrow may be in another month.
        guard
            ["yesterday", "tomorrow"].contains(first)
                || (fields.tm_mon, fields.tm_mday) == (month, date)
        else { return nil }
        if !isDay, isPast ? time > now : time <= now {
            fields.tm_mday += isPast ? -1 : 1
            fields.tm_isdst = -1
            time = mktime(&fields)
        }
        return sinceEpoch(time)
    }

    private static func sinceEpoch(_ time: time_t) -> time_t? { time >= 0 ? time : nil }

    private static let months = [
        "january", "february", "march", "april", "may", "june", "july", "august", "september",
        "october", "november", "december",
    ]

    /// Sets `fields` to the first day of the next month named `word`, which may be abbreviated. Returns false if `word`
    /// is not a month.
    private static func nextMonth(_ word: Substring, into fields: inout tm) -> Bool {
        let name = word.lowercased()
        guard name.count >= 3, let month = months.firstIndex(where: { $0.hasPrefix(name) }) else {
            return false
        }
        if Int32(month) <= fields.tm_mon { fields.tm_year += 1 }
        (fields.tm_mon, fields.tm_mday) = (Int32(month), 1)
        return true
    }

    private static func fields(_ time: time_t) -> tm {
        var time = time
        var fields = tm()
        localtime_r(&time, &fields)
        return fields
    }

    private static func day(_ word: Substring, into fields: inout tm) -> Bool {
        switch word {
        case "today": return true
        case "yesterday", "tomorrow":
            fields.tm_mday += word == "tomorrow" ? 1 : -1
            return true
        default:
            guard let numbers = numbers(word, "-", [4, 2, 2]) else { return false }
            (fields.tm_year, fields.tm_mon, fields.tm_mday) = (
                numbers[0] - 1_900, numbers[1] - 1, numbers[2]
            )
            return true
        }
    }

    private static func clock(_ word: Substring, into fields: inout tm) -> Bool {
        let forms = [[2, 2], [1, 2], [2, 2, 2], [1, 2, 2]]
        let numbers = forms.lazy.compactMap { Self.numbers(word, ":", $0) }.first
        guard let numbers, numbers[0] < 24, numbers.dropFirst().allSatisfy({ $0 < 60 }) else {
            return false
        }
        (fields.tm_hour, fields.tm_min) = (numbers[0], numbers[1])
        fields.tm_sec = numbers.count > 2 ? numbers[2] : 0
        return true
    }

    /// Splits `word` at `separator` into decimal numbers. Returns nil unless they have exactly the lengths in `digits`.
    private static func numbers(
        _ word: Substring, _ separator: Character, _ digits: [Int]
    ) -> [Int32]? {
        let parts = word.split(separator: separator, omittingEmptySubsequences: false)
        guard parts.map(\.count) == digits else { return nil }
        let numbers = parts.compactMap { part in
            part.allSatisfy { $0.isASCII && $0.isNumber } ? Int32(part) : nil
        }
        return numbers.count == digits.count ? numbers : nil
    }
}

extension Invocation {
    /// Parses `flag` as a time in the past, in Unix milliseconds. Nil if it was not given.
    func pastTime(_ flag: String) throws(Failure) -> UInt64? {
        guard let text = string(flag) else { return nil }
        if let time = LocalTime.past(text, now: time(nil)) { return time }
        throw usage(
            "--\(flag) takes a time in the past: yesterday, 18:30, 2026-03-01, '2026-03-01 "
                + "18:30', or 2h for two hours ago, not '\(text)'")
    }

    /// Parses `flag` as a time in the future, in Unix milliseconds. Nil if it was not given.
    func futureTime(_ flag: String) throws(Failure) -> UInt64? {
        guard let text = string(flag) else { return nil }
        if let time = LocalTime.future(text, now: time(nil)) { return time }
        throw usage(
            "--\(flag) takes a time in the future: tomorrow, 18:30, march, 2027-03-01, or "
                + "90d for 90 days from now, not '\(text)'")
    }
}
