// Decimal formatting with integer arithmetic, which cores may use because it is deterministic.

/// Returns `number` in decimal, with leading zeros up to `digits` digits.
public func zeroPadded(_ number: some BinaryInteger, digits: Int) -> String {
    let text = String(number)
    return String(repeating: "0", count: max(0, digits - text.utf8.count)) + text
}

/// Returns `value` with a decimal point before its last `digits` digits: 5 with 2 digits is `0.05`.
public func fixedPoint(_ value: UInt64, digits: Int) -> String {
    var text = zeroPadded(value, digits: digits + 1)
    text.insert(".", at: text.index(text.endIndex, offsetBy: -digits))
    return text
}
