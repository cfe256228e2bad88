import KVBase

/// Formats the figures in the output of kvctl and kvbench.
public enum Quantity {
    /// Formats a size in binary units, such as `512 B` or `3.2 MiB`. Nil becomes `-`.
    public static func bytes(_ count: Int?) -> String {
        guard let count else { return "-" }
        guard count >= 1024 else { return "\(count) B" }
        var value = Double(count)
        var unit = 0
        let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
        while value >= 1024, unit < units.count - 1 {
            value /= 1024
            unit += 1
        }
        return "\(decimal(value)) \(units[unit])"
    }

    /// Formats a count, abbreviated from 10,000 up: `999`, `12.3k`, `5.0M`. Nil becomes `-`.
    public static func count(_ count: Int?) -> String {
        guard let count else { return "-" }
        if count < 10_000 { return String(count) }
        if count < 1_000_000 { return decimal(Double(count) / 1e3) + "k" }
        if count < 1_000_000_000 { return decimal(Double(count) / 1e6) + "M" }
        return decimal(Double(count) / 1e9) + "G"
    }

    /// Formats a count in full, with thousands separators: `1,234,567`.
    public static func grouped(_ count: Int) -> String {
        var text = ""
        for (index, digit) in String(count).reversed().enumerated() {
            if index > 0, index % 3 == 0, digit != "-" { text = "," + text }
            text = String(digit) + text
        }
        return text
    }

    /// Formats a duration in at most two units: `14 s`, `3 min 20 s`, `2 h 5 min`, `4 d 3 h`.
    public static func duration(seconds: Double) -> String {
        let count = Int(min(max(seconds, 0), 1e12))
        let units = [(86_400, "d"), (3_600, "h"), (60, "min"), (1, "s")]
        guard let first = units.firstIndex(where: { count >= $0.0 }) else { return "0 s" }
        var text = "\(count / units[first].0) \(units[first].1)"
        if first + 1 < units.count, count % units[first].0 >= units[first + 1].0 {
            let rest = count % units[first].0 / units[first + 1].0
            text += " \(rest) \(units[first + 1].1)"
        }
        return text
    }

    /// Formats a duration given in milliseconds: `85 ms`, `1.3 s`, `3 min 20 s`. Nil becomes `-`.
    public static func milliseconds(_ count: Int?) -> String {
        guard let count else { return "-" }
        guard count < 120_000 else { return duration(seconds: Double(count) / 1000) }
        return count < 1000 ? "\(count) ms" : decimal(Double(count) / 1000) + " s"
    }

    /// Formats a count with its noun, adding `s` for the plural: `3 nodes`, `1 node`.
    public static func of(_ count: Int, _ noun: String) -> String {
        "\(count) \(noun)\(count == 1 ? "" : "s")"
    }

    /// Formats `value` with one decimal place, or with as many as it needs for one significant digit: `0.004`.
    public static func fine(_ value: Double) -> String {
        guard value > 0, value < 0.095 else { return decimal(value) }
        var (zeros, scaled) = ("", value * 10)
        while scaled < 0.95 { (zeros, scaled) = (zeros + "0", scaled * 10) }
        return "0.\(zeros)\(Int(scaled.rounded()))"
    }

    /// Formats `value` rounded to `digits` decimal places. A negative value counts as zero.
    public static func decimal(_ value: Double, digits: Int = 1) -> String {
        let factor = (0..<digits).reduce(UInt64(1)) { product, _ in product * 10 }
        let scaled = UInt64((max(0, value) * Double(factor)).rounded())
        return digits > 0 ? fixedPoint(scaled, digits: digits) : String(scaled)
    }

    /// Formats a rate without its unit: rounded and abbreviated (`12.3k`), or with decimals if it is below 1 (`0.004`).
    public static func rate(_ value: Double) -> String {
        value > 0 && value < 1 ? fine(value) : count(Int(min(value, 1e15).rounded()))
    }

}

/// Overloads for the unsigned integers in API responses.
extension Quantity {
    public static func bytes(_ count: (some UnsignedInteger)?) -> String {
        bytes(count.map { Int(clamping: $0) })
    }
    public static func count(_ value: (some UnsignedInteger)?) -> String {
        count(value.map { Int(clamping: $0) })
    }
    public static func grouped(_ count: some UnsignedInteger) -> String {
        grouped(Int(clamping: count))
    }
    public static func milliseconds(_ count: (some UnsignedInteger)?) -> String {
        milliseconds(count.map { Int(clamping: $0) })
    }
}
