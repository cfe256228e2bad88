// Scans JSON (RFC 8259) in place, for the values of selected fields and the end of each object.

import KVBase

struct JSONScanner {
    enum Stop: Error {
        /// The text ended before the value did, and more input may follow.
        case needsMore
        case problem(at: Int, String)
    }

    enum Value {
        /// The content of a string, with its escapes decoded.
        case string(Bytes)
        /// The source text of a number, boolean, object or array.
        case other(Bytes)
        case null
    }

    struct Member {
        var position: Int
        var value: Value
    }

    private static let depthMax = 200

    let text: Bytes
    /// Whether `text` reaches the end of the file.
    let isLast: Bool
    private(set) var position: Int

    init(_ text: Bytes, from position: Int, isLast: Bool) {
        self.text = text
        self.isLast = isLast
        self.position = position
    }

    /// Parses the JSON object at `position`. Returns the member for each of `names`, or nil where it is absent, and the
    /// names of the first twelve other members.
    mutating func object(
        _ names: [Bytes]
    ) throws(Stop) -> (members: [Member?], others: [Bytes]) {
        var members = [Member?](repeating: nil, count: names.count)
        var others: [Bytes] = []
        try each(UInt8(ascii: "{"), UInt8(ascii: "}")) { (scanner) throws(Stop) in
            let start = scanner.position
            let name = try scanner.string()
            try scanner.expect(UInt8(ascii: ":"))
            try scanner.skipSpace()
            let valueStart = scanner.position
            guard let index = names.firstIndex(of: name) else {
                if others.count < 12 { others.append(name) }
                return try scanner.skipValue(depth: 1)
            }
            guard members[index] == nil else {
                throw .problem(at: start, "the JSON object has this field twice")
            }
            members[index] = Member(position: valueStart, value: try scanner.value())
        }
        return (members, others)
    }

    mutating func value() throws(Stop) -> Value {
        let start = position
        if try byte() == UInt8(ascii: "\"") { return .string(try string()) }
        try skipValue(depth: 1)
        let bytes = Bytes(text[start..<position])
        return bytes == Bytes("null".utf8) ? .null : .other(bytes)
    }

    // MARK: Grammar

    private mutating func skipValue(depth: Int) throws(Stop) {
        guard depth < Self.depthMax else {
            throw .problem(
                at: position, "the JSON value is nested deeper than \(Self.depthMax) levels")
        }
        switch try byte() {
        case UInt8(ascii: "\""): _ = try string()
        case UInt8(ascii: "{"):
            try each(UInt8(ascii: "{"), UInt8(ascii: "}")) { (scanner) throws(Stop) in
                _ = try scanner.string()
                try scanner.expect(UInt8(ascii: ":"))
                try scanner.skipSpace()
                try scanner.skipValue(depth: depth + 1)
            }
        case UInt8(ascii: "["):
            try each(UInt8(ascii: "["), UInt8(ascii: "]")) { (scanner) throws(Stop) in
                try scanner.skipValue(depth: depth + 1)
            }
        default: try skipWord()
        }
    }

    /// Calls `body` for each element between `opening` and `closing`. A trailing comma is allowed.
    private mutating func each(
        _ opening: UInt8, _ closing: UInt8, _ body: (inout JSONScanner) throws(Stop) -> Void
    ) throws(Stop) {
        try expect(opening)
        try skipSpace()
        while try byte() != closing {
            try body(&self)
            try skipSpace()
            if try byte() == UInt8(ascii: ",") {
                position += 1
                try skipSpace()
            } else if try byte() != closing {
                throw .problem(
                    at: position, "expected a comma or '\(Character(Unicode.Scalar(closing)))'")
            }
        }
        position += 1
    }

    /// Skips a number, `true`, `false` or `null`.
    private mutating func skipWord() throws(Stop) {
        let start = position
        while position < text.count, Self.isWordByte(text[position]) { position += 1 }
        // The word may continue in the next piece.
        guard position < text.count || isLast else { throw .needsMore }
        let word = String(decoding: text[start..<position], as: UTF8.self)
        let isNumber = (word.first?.isNumber == true || word.first == "-") && Double(word) != nil
        guard isNumber || word == "true" || word == "false" || word == "null" else {
            throw .problem(at: start, "invalid JSON value")
        }
    }

    private static func isWordByte(_ byte: UInt8) -> Bool {
        switch byte {
        case 0x30...0x39, 0x41...0x5A, 0x61...0x7A, UInt8(ascii: "-"), UInt8(ascii: "+"),
            UInt8(ascii: "."):
            true
        default: false
        }
    }

    private mutating func string() throws(Stop) -> Bytes {
        let start = position
        guard try byte() == UInt8(ascii: "\"") else {
            throw .problem(at: position, "expected a quoted field name")
        }
        position += 1
        var content: Bytes = []
        while true {
            let plain = position
            while position < text.count, text[position] != UInt8(ascii: "\""),
                text[position] != UInt8(ascii: "\\"), text[position] >= 0x20
            {
                position += 1
            }
            content += text[plain..<position]
            switch try byte() {
            case UInt8(ascii: "\""):
                position += 1
                return content
            case UInt8(ascii: "\\"): try escape(into: &content)
            default:
                throw .problem(
                    at: start,
                    "the string contains an unescaped line break or tab")
            }
        }
    }

    private mutating func escape(into content: inout Bytes) throws(Stop) {
        let start = position
        position += 1
        let letter = try byte()
        position += 1
        switch letter {
        case UInt8(ascii: "n"): content.append(0x0A)
        case UInt8(ascii: "r"): content.append(0x0D)
        case UInt8(ascii: "t"): content.append(0x09)
        case UInt8(ascii: "b"): content.append(0x08)
        case UInt8(ascii: "f"): content.append(0x0C)
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): content.append(letter)
        case UInt8(ascii: "u"):
            var scalar = try digits()
            if (0xD800..<0xDC00).contains(scalar) {
                try consume(UInt8(ascii: "\\"))
                try consume(UInt8(ascii: "u"))
                let second = try digits()
                guard (0xDC00..<0xE000).contains(second) else {
                    throw .problem(at: start, "unpaired surrogate in a Unicode escape")
                }
                scalar = 0x10000 + ((scalar - 0xD800) << 10) + (second - 0xDC00)
            }
            guard let character = Unicode.Scalar(scalar), let encoded = UTF8.encode(character)
            else {
                throw .problem(at: start, "unpaired surrogate in a Unicode escape")
            }
            content.append(contentsOf: encoded)
        default: throw .problem(at: start, "invalid JSON escape sequence")
        }
    }

    /// Reads the four hexadecimal digits that follow `\u`.
    private mutating func digits() throws(Stop) -> UInt32 {
        var number: UInt32 = 0
        for _ in 0..<4 {
            guard let digit = hexadecimalValue(of: try byte()) else {
                throw .problem(at: position, "expected a hexadecimal digit")
            }
            number = number << 4 | UInt32(digit)
            position += 1
        }
        return number
    }

    private mutating func expect(_ wanted: UInt8) throws(Stop) {
        try skipSpace()
        try consume(wanted)
    }

    private mutating func consume(_ wanted: UInt8) throws(Stop) {
        guard try byte() == wanted else {
            throw .problem(at: position, "expected '\(Character(Unicode.Scalar(wanted)))'")
        }
        position += 1
    }

    private mutating func skipSpace() throws(Stop) {
        while Self.isSpace(try byte()) { position += 1 }
    }

    static func isSpace(_ byte: UInt8) -> Bool {
        byte == 0x20 || byte == 0x09 || byte == 0x0A || byte == 0x0D
    }

    /// Returns the byte at `position`, without consuming it.
    private func byte() throws(Stop) -> UInt8 {
        guard position < text.count else {
            throw isLast
                ? .problem(at: position, "unexpected end of file inside a JSON object") : .needsMore
        }
        return text[position]
    }
}
