// Text encodings of keys and values.

import KVBase

public enum FieldEncoding: String, CaseIterable, Sendable {
    /// As they are when they are text. All else as a data URL without a media type (RFC 2397):
    /// `data:;base64,AAE=`.
    case mixed
    /// As they are.
    case text
    case base64
    case hex

    private static let mark = Bytes("data:;base64,".utf8)

    /// Whether a field in the form `mixed` does not stand for itself.
    static func isMarked(_ field: Bytes) -> Bool { field.starts(with: mark) }

    /// Nil when `field` does not have this form.
    func decode(_ field: Bytes) -> Bytes? {
        switch self {
        case .mixed where Self.isMarked(field):
            Base64.decode(Bytes(field.dropFirst(Self.mark.count)))
        case .mixed, .text: field
        case .base64: Base64.decode(field)
        case .hex: Self.decodeHexadecimal(field)
        }
    }

    /// Nil when there is no way to write `bytes` in this form. `admitsControls`: the file can hold any
    /// character, not only those that people type.
    func encode(_ bytes: Bytes, admitsControls: Bool) -> Bytes? {
        switch self {
        case .mixed, .text:
            let isText =
                TextCheck.firstFault(in: bytes) == nil
                && (admitsControls || !bytes.contains(where: Self.isControl))
            if isText, self == .text || !Self.isMarked(bytes) { return bytes }
            return self == .text ? nil : Self.marked(bytes)
        case .base64:
            var field: Bytes = []
            Base64.append(bytes, to: &field)
            return field
        case .hex:
            return HexText.ascii(bytes)
        }
    }

    /// A key as `encode` has it. An empty field is a key that is missing, so the empty key is marked.
    func encode(key: Bytes, admitsControls: Bool) -> Bytes? {
        guard key.isEmpty else { return encode(key, admitsControls: admitsControls) }
        return self == .mixed ? Self.marked(key) : nil
    }

    private static func marked(_ bytes: Bytes) -> Bytes {
        var field = mark
        Base64.append(bytes, to: &field)
        return field
    }

    /// Spreadsheets lose them, but for the ends of lines and tabs.
    private static func isControl(_ byte: UInt8) -> Bool {
        byte < 0x20 && byte != 0x09 && byte != 0x0A && byte != 0x0D
    }

    /// Digits of any case, also behind `0x` or `\x`, as other databases write them.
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

/// Nil for what is no digit.
func hexadecimalValue(of digit: UInt8) -> UInt8? {
    switch digit {
    case 0x30...0x39: digit - 0x30
    case 0x41...0x46: digit - 0x41 + 10
    case 0x61...0x66: digit - 0x61 + 10
    default: nil
    }
}

enum TextCheck {
    /// Where `bytes` stop being UTF-8; nil when all of them are.
    static func firstFault(in bytes: Bytes) -> Int? {
        if bytes.allSatisfy({ $0 < 0x80 }) { return nil }
        do throws(UTF8.ValidationError) {
            _ = try UTF8Span(validating: bytes.span)
            return nil
        } catch {
            return error.byteOffsets.lowerBound
        }
    }
}
