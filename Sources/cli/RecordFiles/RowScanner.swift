// Scans rows of CSV and TSV in place. Beyond RFC 4180, it accepts any separator and line ending,
// and takes quotes within an unquoted field literally.

import KVBase

/// A syntax error in a row. `lineEnds` counts the row's line breaks before the error.
struct RowProblem: Error {
    var column: Int
    var lineEnds: Int
    var message: String
    var isAboutQuotes: Bool
}

/// Finds the fields of CSV and TSV rows, one row at a time.
struct RowScanner {
    struct Field {
        /// The offset of the field's content, after any opening quote.
        var start: Int
        var end: Int
        var isQuoted = false
        /// Whether the content has doubled quotes, which stand for single ones.
        var hasQuotes = false

        var isEmpty: Bool { !isQuoted && start == end }
    }

    /// The maximum number of fields in a row. It bounds memory: a `Field` takes 24 bytes, while a field can be one byte
    /// of the file.
    static let fieldsMax = 100_000
    static let quote = UInt8(ascii: "\"")
    static let space = UInt8(ascii: " ")
    private static let lineFeed: UInt8 = 0x0A
    private static let carriageReturn: UInt8 = 0x0D

    var separator = UInt8(ascii: ",")
    /// Whether spaces before and after a quoted field are ignored.
    let trims: Bool
    let quoting: ReadingOptions.Quoting

    // The results of the last `scan`.
    private(set) var fields: [Field] = []
    /// The offset after the row's line break.
    private(set) var end = 0
    private(set) var lineEnds = 0
    /// Whether the row ends with CR LF or CR.
    private(set) var endsWithReturn = false

    init(trims: Bool, quoting: ReadingOptions.Quoting) {
        self.trims = trims
        self.quoting = quoting
    }

    /// Scans the row that begins at `start`, which must be within `text`. Returns false if the row
    /// is incomplete. `isLast` says that `text` reaches the end of the file.
    mutating func scan(
        _ text: Bytes, from start: Int, isLast: Bool
    ) throws(RowProblem) -> Bool {
        fields.removeAll(keepingCapacity: true)
        lineEnds = 0
        endsWithReturn = false
        var position = start
        while true {
            guard fields.count < Self.fieldsMax else {
                throw problem(
                    "the row has more than \(Self.fieldsMax) fields", isAboutQuotes: false)
            }
            var field = Field(start: position, end: position)
            let first = Self.skipSpaces(text, from: position)
            guard first < text.count || isLast else { return false }
            if quoting == .csv, first < text.count, text[first] == Self.quote {
                guard first == position || trims else {
                    throw problem("space before an opening quote: --trim removes it")
                }
                field.isQuoted = true
                field.start = first + 1
                guard let closing = try findQuote(text, &field, isLast: isLast) else {
                    return false
                }
                field.end = closing
                position = closing + 1
                if trims { position = Self.skipSpaces(text, from: position) }
            } else {
                while position < text.count, text[position] != separator,
                    text[position] != Self.lineFeed,
                    text[position] != Self.carriageReturn
                {
                    // MySQL escapes a separator or line break without replacing it.
                    if text[position] == BackslashEscapes.backslash, quoting == .backslash,
                        position + 1 < text.count
                    {
                        position += 1
                        if text[position] == Self.lineFeed { lineEnds += 1 }
                    }
                    position += 1
                }
                field.end = position
            }
            guard position < text.count else {
                guard isLast else { return false }
                fields.append(field)
                end = position
                return true
            }
            switch text[position] {
            case separator:
                fields.append(field)
                position += 1
            case Self.lineFeed, Self.carriageReturn:
                endsWithReturn = text[position] == Self.carriageReturn
                position += 1
                if endsWithReturn {
                    guard position < text.count || isLast else { return false }
                    if position < text.count, text[position] == Self.lineFeed { position += 1 }
                }
                fields.append(field)
                end = position
                lineEnds += 1
                return true
            default:
                // A stray quote is closed by the next one, which may be many rows further on.
                let span = Self.lineEnds(in: text, field.start..<field.end)
                lineEnds -= span
                let distance = span == 0 ? "" : ", \(span) line\(span == 1 ? "" : "s") below"
                throw problem(
                    "unexpected text after the closing quote\(distance): double any quote inside a quoted field"
                )
            }
        }
    }

    /// Returns the offset of the quote that closes `field`, or nil if more input is needed.
    private mutating func findQuote(
        _ text: Bytes, _ field: inout Field, isLast: Bool
    ) throws(RowProblem) -> Int? {
        let before = lineEnds
        var position = field.start
        while position < text.count {
            if text[position] == Self.quote {
                if position + 1 < text.count, text[position + 1] == Self.quote {
                    field.hasQuotes = true
                    position += 2
                    continue
                }
                return position + 1 < text.count || isLast ? position : nil
            }
            if Self.isLineEnd(text, position) { lineEnds += 1 }
            position += 1
        }
        guard isLast else { return nil }
        lineEnds = before
        throw problem("the quote that opens here is never closed")
    }

    private func problem(_ message: String, isAboutQuotes: Bool = true) -> RowProblem {
        RowProblem(
            column: fields.count + 1, lineEnds: lineEnds, message: message,
            isAboutQuotes: isAboutQuotes)
    }

    private static func skipSpaces(_ text: Bytes, from start: Int) -> Int {
        var position = start
        while position < text.count, text[position] == space { position += 1 }
        return position
    }

    /// Returns whether a line ends at `position`. For CR LF, that is the position of the LF.
    private static func isLineEnd(_ text: Bytes, _ position: Int) -> Bool {
        text[position] == lineFeed
            || text[position] == carriageReturn
                && (position + 1 == text.count || text[position + 1] != lineFeed)
    }

    /// Returns the number of line breaks within `range` of `text`. CR LF counts as one.
    static func lineEnds(in text: Bytes, _ range: Range<Int>) -> Int {
        range.count { isLineEnd(text, $0) }
    }

    /// Returns the offset after the line that begins at `start`, or nil if more input is needed.
    static func lineEnd(in text: Bytes, from start: Int, isLast: Bool) -> Int? {
        guard let position = (start..<text.count).first(where: { isLineEnd(text, $0) }) else {
            return isLast ? text.count : nil
        }
        // A final CR may be the first half of a CR LF.
        let isWhole = isLast || position + 1 < text.count || text[position] == lineFeed
        return isWhole ? position + 1 : nil
    }

    /// Returns the content of a field, with doubled quotes reduced to single ones.
    static func content(of field: Field, in text: Bytes) -> Bytes {
        guard field.hasQuotes else { return Bytes(text[field.start..<field.end]) }
        var content: Bytes = []
        content.reserveCapacity(field.end - field.start)
        var position = field.start
        while position < field.end {
            content.append(text[position])
            position += text[position] == quote ? 2 : 1
        }
        return content
    }
}
