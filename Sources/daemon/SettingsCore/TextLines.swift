// The lines of a text file, whichever editor saved it.

import KVBase

public enum TextLines {
    public struct InvalidEncoding: Error {
        public let line: Int

        public var message: String { "not UTF-8 text; save the file as UTF-8" }
    }

    /// Decodes a text in UTF-8 or UTF-16 into lines, with any kind of line ending.
    public static func decode(_ content: Bytes) throws(InvalidEncoding) -> [String] {
        let content = utf8(content)
        var lines: [String] = []
        var start = 0
        for index in 0...content.count {
            let isEnd = index == content.count
            guard isEnd || content[index] == 0x0A || content[index] == 0x0D else { continue }
            // The LF of a CRLF line ending.
            if !isEnd, content[index] == 0x0A, index > 0, content[index - 1] == 0x0D {
                start = index + 1
                continue
            }
            let line = content[start..<index]
            start = index + 1
            let isRemark = line.first { $0 != 0x20 && $0 != 0x09 }.map { $0 == 0x23 || $0 == 0x3B }
            guard !line.contains(0), let text = String(validating: line, as: UTF8.self) else {
                // Comments may have any encoding.
                guard isRemark == true else {
                    throw InvalidEncoding(line: lines.count + 1)
                }
                lines.append("")
                continue
            }
            lines.append(text)
        }
        return lines
    }

    /// Converts the text to UTF-8 without a byte order mark. UTF-16 is recognized by its byte order mark, or by a zero
    /// byte in its first character.
    private static func utf8(_ content: Bytes) -> Bytes {
        if content.starts(with: [0xEF, 0xBB, 0xBF]) { return Bytes(content.dropFirst(3)) }
        guard content.count >= 2, content.count % 2 == 0 else { return content }
        let isLittle: Bool
        switch (content[0], content[1]) {
        case (0xFF, 0xFE): isLittle = true
        case (0xFE, 0xFF): isLittle = false
        case (1..., 0): isLittle = true
        case (0, 1...): isLittle = false
        default: return content
        }
        let units = stride(from: 0, to: content.count, by: 2).map { index in
            let (first, second) = (UInt16(content[index]), UInt16(content[index + 1]))
            return isLittle ? second << 8 | first : first << 8 | second
        }
        let text = String(decoding: units, as: UTF16.self)
        return Bytes((text.first == "\u{FEFF}" ? String(text.dropFirst()) : text).utf8)
    }

    /// Replaces non-breaking spaces with plain ones, and removes invisible characters.
    public static func plain(_ line: String) -> String {
        guard !line.utf8.allSatisfy({ $0 < 0x80 }) else { return line }
        var plain = String.UnicodeScalarView()
        for scalar in line.unicodeScalars {
            switch scalar {
            case "\u{FEFF}", "\u{200B}", "\u{2060}", "\u{AD}": continue
            default: plain.append(scalar.properties.isWhitespace && scalar != "\t" ? " " : scalar)
            }
        }
        return String(plain)
    }
}
