// Numbers as people read them.

/// Formats a size as kvctl does, such as `512.0 MiB`.
public func quantity(_ bytes: UInt64) -> String {
    guard bytes >= 1 << 10 else { return "\(bytes) B" }
    let exponent = min(5, (bytes.bitWidth - 1 - bytes.leadingZeroBitCount) / 10)
    let unit: UInt64 = 1 << (10 * exponent)
    let tenths = bytes / unit * 10 + (bytes % unit * 10 + unit / 2) / unit
    return "\(tenths / 10).\(tenths % 10) \(["KiB", "MiB", "GiB", "TiB", "PiB"][exponent - 1])"
}

/// Formats a count with its noun, such as `1 replica` or `2 replicas`.
public func plural(_ count: Int, _ noun: String) -> String {
    "\(count) \(noun)\(count == 1 ? "" : "s")"
}

/// Formats a number with commas between thousands, as in `5,210`.
func groupedDigits(_ number: UInt64) -> String {
    let digits = Array("\(number)")
    var text = ""
    for (index, digit) in digits.enumerated() {
        if index > 0, (digits.count - index) % 3 == 0 { text.append(",") }
        text.append(digit)
    }
    return text
}
