// Fixed-width hexadecimal, for names that sort like their numbers and for ids that people compare.

/// `value` in lower case with leading zeros, `count` digits wide.
///
/// Precondition: `value` fits.
public func hex(_ value: UInt64, count: Int = 16) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: count - digits.utf8.count) + digits
}

extension UInt64 {
    /// Reads what `hex` writes: exactly `count` lower-case digits, no sign; nil for anything else.
    public init?(hex text: some StringProtocol, count: Int = 16) {
        guard text.utf8.count == count, text.utf8.allSatisfy(isHexDigit),
            let value = UInt64(text, radix: 16)
        else { return nil }
        self = value
    }
}

private func isHexDigit(_ byte: UInt8) -> Bool {
    (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
        || (UInt8(ascii: "a")...UInt8(ascii: "f")).contains(byte)
}

/// Converts bytes to and from lower-case hexadecimal text.
public enum HexText {
    private static let digits = Bytes("0123456789abcdef".utf8)

    public static func encode(_ bytes: Bytes) -> String {
        String(decoding: ascii(bytes), as: UTF8.self)
    }

    /// Returns `prefix` followed by the lower-case hexadecimal digits of `bytes`, as ASCII.
    public static func ascii(_ bytes: Bytes, prefix: consuming Bytes = []) -> Bytes {
        var text = prefix
        text.reserveCapacity(text.count + 2 * bytes.count)
        for byte in bytes {
            text.append(digits[Int(byte >> 4)])
            text.append(digits[Int(byte & 15)])
        }
        return text
    }

    public static func decode(_ text: String) throws(DatabaseError) -> Bytes {
        let digits = Bytes(text.utf8)
        var bytes: Bytes = []
        bytes.reserveCapacity(digits.count / 2)
        var index = 0
        while index < digits.count {
            guard index + 2 <= digits.count,
                let byte = UInt64(
                    hex: String(decoding: digits[index..<index + 2], as: UTF8.self), count: 2)
            else { throw DatabaseError(.invalidRequest, "not hexadecimal") }
            bytes.append(UInt8(byte))
            index += 2
        }
        return bytes
    }
}
