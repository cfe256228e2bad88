// Detects the character encoding of a file, and converts its text to UTF-8.

import KVBase

public enum TextEncoding: String, CaseIterable, Sendable {
    case utf8 = "utf-8"
    case utf16Little = "utf-16le"
    case utf16Big = "utf-16be"
    /// The code page that Windows calls ANSI in western countries.
    case windows1252 = "windows-1252"
}

/// Decodes the bytes of a file incrementally. The encoding comes from the byte order mark, or else from the options.
/// Without either it is UTF-16 if exactly one of the first two bytes is zero, and otherwise UTF-8.
struct TextDecoder {
    private static let signatureBytes = 4

    /// The detected encoding, or nil until the first bytes have arrived.
    private(set) var encoding: TextEncoding?
    /// The error that has stopped decoding, if there is one.
    private(set) var problem: String?
    private let named: TextEncoding?
    /// The bytes that are not decoded yet: the start of the file, or a part of a character.
    private var rest: Bytes = []

    init(_ named: TextEncoding?) { self.named = named }

    /// Appends `bytes` to `text` as UTF-8. `isLast` marks the end of the file.
    mutating func decode(_ bytes: Bytes, isLast: Bool, into text: inout Bytes) {
        guard problem == nil else { return }
        if encoding == .utf8 {
            text += bytes
            return
        }
        rest += bytes
        if encoding == nil {
            guard rest.count >= Self.signatureBytes || isLast else { return }
            begin()
        }
        switch encoding {
        case nil: break
        case .utf8:
            text += rest
            rest = []
        case .windows1252: decodeWindows(into: &text)
        case .utf16Little: decodeUTF16(isBig: false, isLast: isLast, into: &text)
        case .utf16Big: decodeUTF16(isBig: true, isLast: isLast, into: &text)
        }
    }

    private mutating func begin() {
        if rest.starts(with: [0x50, 0x4B, 0x03, 0x04])
            || rest.starts(with: [0xD0, 0xCF, 0x11, 0xE0])
        {
            problem = "this is a spreadsheet or an archive, not text: save it as CSV"
        } else if rest.starts(with: [0xFF, 0xFE, 0, 0]) || rest.starts(with: [0, 0, 0xFE, 0xFF]) {
            problem = "the file is UTF-32: save it as UTF-8"
        } else if rest.starts(with: [0xEF, 0xBB, 0xBF]) {
            encoding = .utf8
            rest.removeFirst(3)
        } else if rest.starts(with: [0xFF, 0xFE]) || rest.starts(with: [0xFE, 0xFF]) {
            encoding = rest[0] == 0xFF ? .utf16Little : .utf16Big
            rest.removeFirst(2)
        } else if let named {
            encoding = named
        } else if rest.count >= 2, (rest[0] == 0) != (rest[1] == 0) {
            encoding = rest[0] == 0 ? .utf16Big : .utf16Little
        } else {
            encoding = .utf8
        }
    }

    private mutating func decodeUTF16(isBig: Bool, isLast: Bool, into text: inout Bytes) {
        let bytes = rest
        func unit(at position: Int) -> UInt32 {
            let (first, second) = (UInt32(bytes[position]), UInt32(bytes[position + 1]))
            return isBig ? first << 8 | second : second << 8 | first
        }
        var position = 0
        while position + 2 <= bytes.count {
            var scalar = unit(at: position)
            var width = 2
            if scalar < 0x80 {
                text.append(UInt8(scalar))
                position += width
                continue
            }
            if (0xD800..<0xDC00).contains(scalar) {
                guard position + 4 <= bytes.count else { break }
                let second = unit(at: position + 2)
                if (0xDC00..<0xE000).contains(second) {
                    scalar = 0x10000 + ((scalar - 0xD800) << 10) + (second - 0xDC00)
                    width = 4
                }
            }
            guard let character = Unicode.Scalar(scalar) else {
                problem = "unpaired UTF-16 surrogate"
                return
            }
            append(character, to: &text)
            position += width
        }
        rest = Bytes(bytes[position...])
        if isLast, !rest.isEmpty {
            problem = "the file is truncated in the middle of a UTF-16 character"
        }
    }

    /// The Unicode code points of the Windows-1252 bytes 0x80 to 0x9F, or 0 if undefined. Every other byte equals its
    /// code point.
    private static let windowsCharacters: [UInt32] = [
        0x20AC, 0, 0x201A, 0x0192, 0x201E, 0x2026, 0x2020, 0x2021,
        0x02C6, 0x2030, 0x0160, 0x2039, 0x0152, 0, 0x017D, 0,
        0, 0x2018, 0x2019, 0x201C, 0x201D, 0x2022, 0x2013, 0x2014,
        0x02DC, 0x2122, 0x0161, 0x203A, 0x0153, 0, 0x017E, 0x0178,
    ]

    private mutating func decodeWindows(into text: inout Bytes) {
        for byte in rest {
            let isSpecial = (0x80..<0xA0).contains(byte)
            let scalar = isSpecial ? Self.windowsCharacters[Int(byte) - 0x80] : UInt32(byte)
            guard scalar > 0 || byte == 0, let character = Unicode.Scalar(scalar) else {
                problem =
                    "byte 0x\(hex(UInt64(byte), count: 2)) is not valid in windows-1252: check --encoding"
                return
            }
            append(character, to: &text)
        }
        rest = []
    }

    private func append(_ character: Unicode.Scalar, to text: inout Bytes) {
        if let encoded = UTF8.encode(character) { text.append(contentsOf: encoded) }
    }
}
