// Options for reading a file, and the warnings that the reader collects.

public struct ReadingOptions: Sendable {
    /// How to read a quoted CR LF in a file with CR LF line endings. It may have been a line feed
    /// before a Windows program saved the file.
    public enum QuotedBreaks: String, CaseIterable, Sendable {
        case keep
        case lineFeed = "lf"
    }

    public enum Quoting: String, CaseIterable, Sendable {
        /// Quotes enclose fields, as in RFC 4180.
        case csv
        /// Quotes are ordinary characters.
        case literal = "none"
    }

    /// The file's format, or nil to detect it from the first character.
    public var format: RecordFormat?
    public var columns = RecordColumns()
    public var keyEncoding = FieldEncoding.mixed
    public var valueEncoding = FieldEncoding.mixed
    /// The column separator, or nil to detect it from the header.
    public var separator: UInt8?
    /// The encoding of a file without a byte order mark. Nil selects UTF-8, unless it is clearly
    /// UTF-16.
    public var encoding: TextEncoding?
    /// Whether spaces around unquoted fields are removed.
    public var trims = false
    /// Whether rows may omit trailing fields, which then count as empty.
    public var allowsShortRows = false
    /// How to read a quoted line break that a Windows program may have converted to CR LF. Nil makes it an error.
    public var quotedBreaks: QuotedBreaks?
    /// How to read quotes. Nil means `csv`, except that a row whose quotes may be literal data causes a warning or an
    /// error.
    public var quoting: Quoting?
    /// Whether the file has a header row. If not, `columns` holds column numbers instead of names.
    public var hasHeader = true
    /// Removes the apostrophes that an export for spreadsheets adds.
    public var isForSpreadsheet = false

    public init() {}
}

/// Counts the occurrences of something in a file, and remembers the line of the first.
public struct Tally: Hashable, Sendable {
    public private(set) var count = 0
    public private(set) var line = 0

    public init() {}

    public mutating func add(_ line: Int) {
        if count == 0 { self.line = line }
        count += 1
    }
}

/// Counts the parts of a file that were skipped, changed or ambiguous, for warnings.
public struct ReadingNotes: Hashable, Sendable {
    public internal(set) var rowsAboveHeader = 0
    public internal(set) var emptyRows = 0
    /// Rows that repeat the header or begin with a byte order mark, as when files were
    /// concatenated.
    public internal(set) var repeatedHeaders = Tally()
    /// Unquoted fields with leading or trailing spaces, which are kept.
    public internal(set) var spacedFields = Tally()
    /// Keys with combining accents (decomposed Unicode), as macOS writes them. They differ from precomposed keys that
    /// look the same.
    public internal(set) var combiningAccents = Tally()
    /// Fields that were decoded from a data URL.
    public internal(set) var dataURLFields = Tally()
    /// TSV rows from which unnecessary quotes around a field were removed. The quotes may have been data.
    public internal(set) var removedQuotes = Tally()
    /// Rows with a quoted field whose lines look like rows themselves.
    public internal(set) var joinedRows = Tally()
    /// Fields that begin with an apostrophe that looks like a spreadsheet escape. The apostrophe was kept.
    public internal(set) var escapedFields = Tally()

    public var sentences: [String] {
        var sentences: [String] = []
        if rowsAboveHeader > 0 {
            sentences.append(
                "rows skipped above the header: \(rowsAboveHeader)")
        }
        if emptyRows > 0 { sentences.append("empty rows skipped: \(emptyRows)") }
        func add(_ tally: Tally, _ what: String, _ remedy: String = "") {
            guard tally.count > 0 else { return }
            sentences.append("\(what): \(tally.count), first in line \(tally.line)\(remedy)")
        }
        add(
            repeatedHeaders,
            "rows that look like the beginning of another file, imported as records")
        add(
            spacedFields, "fields with leading or trailing spaces, which are kept",
            "; --trim removes them")
        add(
            combiningAccents,
            "keys with combining accents, which differ from their precomposed forms")
        add(dataURLFields, "fields that are read as bytes because they begin with data:;base64, ")
        add(
            removedQuotes, "rows with quotes around a field, which are removed",
            "; --quoting none keeps them")
        add(
            joinedRows, "quoted fields that contain lines that look like rows",
            "; --quoting none reads them as rows")
        add(
            escapedFields, "fields with a leading apostrophe, which is kept",
            "; --spreadsheet removes it")
        return sentences
    }
}
