// Text encodings of keys and values.

import KVBase

public enum FieldEncoding: String, CaseIterable, Sendable {
    /// Text is written as it is, and other data as a data URL (RFC 2397): `data:;base64,AAE=`.
    case mixed
    /// Text is written as it is, and other data cannot be written.
    case text
    case base64
    case hex

    private static let mark = Bytes("data:;base64,".utf8)

    /// Returns whether a field begins like a data URL, which the `mixed` encoding decodes.
    static func isDataURL(_ field: Bytes) -> Bool { field.starts(with: mark) }

    /// Returns the bytes that `field` encodes, or nil if it is invalid in this encoding.
    func decode(_ field: Bytes) -> Bytes? {
        switch self {
        case .mixed where Self.isDataURL(field):
            Base64.decode(Bytes(field.dropFirst(Self.mark.count)))
        case .mixed, .text: field
        case .base64: Base64.decode(field)
        case .hex: Self.decodeHexadecimal(field)
        }
    }

    /// Encodes `bytes`, or returns nil if this encoding cannot represent them. `admitsControls`
    /// says whether the file format can hold control characters.
    func encode(_ bytes: Bytes, admitsControls: Bool) -> Bytes? {
        switch self {
        case .mixed, .text:
            let isText =
                Self.isUTF8(bytes)
                && (admitsControls || !bytes.contains(where: Self.isControl))
            if isText, self == .text || !Self.isDataURL(bytes) { return bytes }
            return self == .text ? nil : Self.marked(bytes)
        case .base64:
            var field: Bytes = []
            Base64.append(bytes, to: &field)
            return field
        case .hex:
            return HexText.ascii(bytes)
        }
    }

    /// Encodes a key. An empty field would mean a missing key, so the empty key becomes a data URL in the `mixed`
    /// encoding, and nil in the others.
    func encode(key: Bytes, admitsControls: Bool) -> Bytes? {
        guard key.isEmpty else { return encode(key, admitsControls: admitsControls) }
        return self == .mixed ? Self.marked(key) : nil
    }

    private static func isUTF8(_ bytes: Bytes) -> Bool {
        bytes.allSatisfy { $0 < 0x80 } || String(validating: bytes, as: UTF8.self) != nil
    }

    private static func marked(_ bytes: Bytes) -> Bytes {
        var field = mark
        Base64.append(bytes, to: &field)
        return field
    }

    /// Returns whether `byte` is a control character that spreadsheets do not preserve: any below 0x20 except tab, CR
    /// and LF.
    private static func isControl(_ byte: UInt8) -> Bool {
        byte < 0x20 && byte != 0x09 && byte != 0x0A && byte != 0x0D
    }

    /// Decodes hexadecimal digits of either case, with an optional `0x` or `\x` prefix.
    private static func decodeHexadecimal(_ field: Bytes) -> Bytes? {
        let isPrefixed =
            field.count >= 2 && (field[0] == 0x30 || field[0] == 0x5C) && field[1] == 0x78
        let digits = isPrefixed ? field.dropFirst(2) : field[...]
        guard digits.count % 2 == 0 else { return nil }
        var bytes: Bytes = []
        bytes.reserveCapacity(digits.count / 2)
        for position in stride(from: digits.startIndex, to: digits.endIndex, by: 2) {
            guard let high = hexadecimalValue(of: digits[position]),
                let low = hexadecimalValue(of: digits[position + 1])
            else { return nil }
            bytes.append(high << 4 | low)
        }
        return bytes
    }
}

/// Returns the value of a hexadecimal digit, or nil for any other byte.
func hexadecimalValue(of digit: UInt8) -> UInt8? {
    switch digit {
    case 0x30...0x39: digit - 0x30
    case 0x41...0x46: digit - 0x41 + 10
    case 0x61...0x66: digit - 0x61 + 10
    default: nil
    }
}
