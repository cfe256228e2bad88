// The one grammar of durations and sizes, for flags, settings, topology files and the API.

import KVBase

/// Why a text is not a duration or a size.
public enum QuantityError: Error, Hashable, Sendable {
    case notANumber
    case negative
    case missingUnit
    case unknownUnit(String)
    case tooLarge
    /// The size ends in `/s`, which is not accepted even for a rate.
    case perSecond
}

/// Durations such as `250ms`, `1.5h` and `1h30m`.
public enum DurationText {
    private static let units: [QuantityUnit] = [
        ("ns", 1), ("us", 1_000), ("ms", 1_000_000), ("s", 1_000_000_000), ("m", 60_000_000_000),
        ("h", 3_600_000_000_000), ("d", 86_400_000_000_000),
    ]

    /// Parses a duration, in which every number needs a unit. Fractions are rounded to the nearest
    /// nanosecond.
    public static func parse(_ text: String) throws(QuantityError) -> Nanoseconds {
        guard let count = UInt64(exactly: try nanoseconds(text)) else { throw .tooLarge }
        return Nanoseconds(count)
    }

    /// Parses a duration flag. As in released programs, a bare number means seconds. Durations of up to ten million
    /// days are accepted, but capped at 95 years, so that a deadline cannot overflow.
    public static func parseFlag(_ text: String) throws(QuantityError) -> Nanoseconds {
        let isBare = isBareNumber(text)
        let count = try nanoseconds(isBare ? text + "s" : text)
        if isBare, count >= 10_000_000 * 1_000_000_000 { throw .missingUnit }
        return Nanoseconds(UInt64(min(count, 3_000_000_000 * 1_000_000_000)))
    }

    /// Returns a warning if `text` is a number without a unit, which `parseFlag` reads as seconds, and otherwise nil.
    public static func warning(forFlag text: String) -> String? {
        isBareNumber(text) ? "\(text) has no unit and is read as seconds; write \(text)s" : nil
    }

    /// Formats a duration as a whole number of the largest possible unit, such as `90s` or `1h`.
    public static func write(_ duration: Nanoseconds) -> String {
        duration == .zero ? "0s" : QuantityTerm.write(duration.count, in: units)
    }

    public static func explain(_ error: QuantityError) -> String {
        switch error {
        case .notANumber, .perSecond: "not a duration such as 250ms, 10s or 1h30m"
        case .negative: "a duration cannot be negative"
        case .missingUnit: "a duration needs a unit, such as 250ms or 10s"
        case .unknownUnit(let unit):
            "'\(unit)' is not a unit of time; use ns, us, ms, s, m (minutes), h or d"
        case .tooLarge: "the value is too large"
        }
    }

    private static func isBareNumber(_ text: String) -> Bool {
        var rest = text[...]
        return (try? QuantityTerm(from: &rest))?.unit.isEmpty == true && rest.isEmpty
    }

    private static func nanoseconds(_ text: String) throws(QuantityError) -> UInt128 {
        var rest = text[...]
        var total: UInt128 = 0
        repeat {
            let term = try QuantityTerm(from: &rest)
            guard !term.unit.isEmpty else { throw rest.isEmpty ? .missingUnit : .notANumber }
            // kvctl prints minutes as `min`. A capital M could mean months.
            let name = term.unit == "min" ? "m" : term.unit.lowercased()
            guard term.unit != "M", let unit = units.first(where: { $0.name == name }) else {
                throw term.unknownUnit
            }
            total += term.scaled(by: unit.factor)
            guard total < 10_000_000 * 86_400_000_000_000 else { throw .tooLarge }
        } while !rest.isEmpty
        return total
    }
}

/// Sizes such as `64MiB`, `1.5GiB`, `4Gi` and `4G`. A unit with an `i` is a power of 1,024, and any
/// other a power of 1,000.
public enum SizeText {
    /// The units that every release reads, in ascending order.
    static let units: [QuantityUnit] = [
        ("B", 1), ("KB", 1_000), ("kB", 1_000), ("KiB", 1 << 10), ("MB", 1_000_000),
        ("MiB", 1 << 20), ("GB", 1_000_000_000), ("GiB", 1 << 30), ("TB", 1_000_000_000_000),
        ("TiB", 1 << 40),
    ]
    private static let readUnits = units + [("PB", 1_000_000_000_000_000), ("PiB", 1 << 50)]

    /// Parses a size. A bare whole number counts bytes, and fractions are rounded to the nearest
    /// byte.
    public static func parse(_ text: String) throws(QuantityError) -> UInt64 {
        var rest = text[...]
        let term = try QuantityTerm(from: &rest)
        guard rest != "/s" else { throw .perSecond }
        guard rest.isEmpty else { throw .notANumber }
        if term.unit.isEmpty, term.hasFraction { throw .missingUnit }
        let name = term.unit.lowercased()
        let unit = readUnits.first { [name, name + "b"].contains($0.name.lowercased()) }
        guard let unit else { throw term.unknownUnit }
        guard let count = UInt64(exactly: term.scaled(by: unit.factor)) else { throw .tooLarge }
        return count
    }

    /// Returns a warning if `text` is a nonzero number without a unit, which is read as bytes, and otherwise nil.
    public static func warning(for text: String) -> String? {
        guard let count = UInt64(text), count > 0 else { return nil }
        return "\(text) has no unit and is read as bytes; write \(write(count))"
    }

    /// Formats a size as a whole number of the largest possible unit, such as `64GiB` or `10TB`.
    public static func write(_ count: UInt64) -> String {
        count == 0 ? "0B" : QuantityTerm.write(count, in: units)
    }

    public static func explain(_ error: QuantityError) -> String {
        switch error {
        case .notANumber: "not a size such as 64MiB or 1.5GB"
        case .negative: "a size cannot be negative"
        case .perSecond: "leave out /s, even for a rate: write 8MiB for 8 MiB per second"
        case .missingUnit: "a size with a fraction needs a unit, such as 1.5GiB"
        case .unknownUnit(let unit):
            "'\(unit)' is not a unit of size; use B, kB, MB, GB, TB, KiB, MiB, GiB or TiB"
        case .tooLarge: "the value is too large"
        }
    }
}

typealias QuantityUnit = (name: String, factor: UInt64)

/// A decimal number and the letters that follow it.
private struct QuantityTerm {
    private let whole: UInt64
    /// The digits after the point, in units of 1 / `fractionScale`.
    private let fraction: UInt64
    let hasFraction: Bool
    let unit: Substring

    private static let fractionScale: UInt64 = 1_000_000_000_000_000_000

    /// Parses a number and its unit from the start of `rest`, and removes them and the white space around the unit.
    init(from rest: inout Substring) throws(QuantityError) {
        func consume(while isWanted: (Character) -> Bool) -> Substring {
            let consumed = rest.prefix(while: isWanted)
            rest = rest[consumed.endIndex...]
            return consumed
        }
        let sign = rest.first == "-" || rest.first == "+" ? rest.popFirst() : nil
        let digits = consume(while: Self.isDigit)
        hasFraction = rest.first == "."
        if hasFraction { rest.removeFirst() }
        let decimals = consume(while: Self.isDigit)
        guard !digits.isEmpty || !decimals.isEmpty else { throw .notANumber }
        guard sign != "-" else { throw .negative }
        guard let whole = digits.isEmpty ? 0 : UInt64(digits) else { throw .tooLarge }
        self.whole = whole
        var (fraction, place) = (UInt64(0), Self.fractionScale)
        for digit in decimals.utf8 {
            place /= 10
            fraction += UInt64(digit - UInt8(ascii: "0")) * place
        }
        self.fraction = fraction
        _ = consume { $0.isWhitespace }
        unit = consume { $0.isLetter }
        _ = consume { $0.isWhitespace }
    }

    var unknownUnit: QuantityError { .unknownUnit(String(unit.prefix(20))) }

    func scaled(by factor: UInt64) -> UInt128 {
        let (factor, scale) = (UInt128(factor), UInt128(Self.fractionScale))
        return UInt128(whole) * factor + (UInt128(fraction) * factor + scale / 2) / scale
    }

    /// Formats `count` in the largest of `units` that divides it exactly. `units` must be in ascending order, and begin
    /// with the factor 1.
    static func write(_ count: UInt64, in units: [QuantityUnit]) -> String {
        let unit = units.last { count % $0.factor == 0 } ?? units[0]
        return "\(count / unit.factor)\(unit.name)"
    }

    private static func isDigit(_ character: Character) -> Bool {
        character.isASCII && character.isNumber
    }
}
