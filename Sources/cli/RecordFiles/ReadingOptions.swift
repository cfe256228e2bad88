// Options for reading a file, and the warnings that the reader collects.

import TextDecoding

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
        /// Quotes are ordinary characters, and backslashes escape, as PostgreSQL and MySQL write text.
        case backslash
    }

    /// The file's format, or nil to detect it from the first character.
    public var format: RecordFormat?
    public var columns = RecordColumns()
    public var keyEncoding = FieldEncoding.mixed
    public var valueEncoding = FieldEncoding.mixed
    /// The column separator, or nil to detect it from the header.
    public var separator: UInt8?
    /// The encoding of a file without a byte order mark.
    public var encoding = TextDecoder.defaultEncoding
    /// Whether the default column for expiry times is left unread.
    public var ignoresTTLs = false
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

    /// The column with the expiry times. A CSV or TSV file needs it only if `columns` names it.
    var deadlineColumn: String? {
        let name = RecordColumns.defaultDeadline
        return columns.deadline ?? (ignoresTTLs || columns.all.contains(name) ? nil : name)
    }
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
    private static let ignoredColumnsMax = 12

    public internal(set) var rowsAboveHeader = 0
    public internal(set) var emptyRows = 0
    /// The first columns or JSON fields that have data and are not read, as a message names them.
    public private(set) var ignoredColumns: [String] = []
    /// Records that are skipped because their value is null.
    public internal(set) var nulls = Tally()
    /// Headers of files that were appended to the first.
    public internal(set) var skippedHeaders = Tally()
    /// Rows that may be such headers, but may as well be records.
    public internal(set) var repeatedHeaders = Tally()
    /// The line of the last record, if its key is a word such as `Total`.
    public internal(set) var totalLine: Int?
    /// Fields that look like the backslash escapes of a database's dump, and were not decoded.
    public internal(set) var backslashes = Tally()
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

    mutating func ignore(column: String) {
        guard ignoredColumns.count < Self.ignoredColumnsMax, !ignoredColumns.contains(column)
        else { return }
        ignoredColumns.append(column)
    }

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
        if !ignoredColumns.isEmpty {
            let isAll = ignoredColumns.count < Self.ignoredColumnsMax
            sentences.append(
                "columns that are not imported\(isAll ? "" : " include"): "
                    + ignoredColumns.joined(separator: ", "))
        }
        add(nulls, "records skipped because their value is null")
        add(skippedHeaders, "headers of appended files skipped")
        if let totalLine {
            sentences.append(
                "the last row looks like a total, and is imported as a record: line \(totalLine)")
        }
        add(
            backslashes, #"fields with escapes such as \n, \\ or \N, which are kept"#,
            "; --quoting backslash decodes those of PostgreSQL and MySQL")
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
