// Options for reading a file, and the warnings that the reader collects.

import KVBase

public struct ReadingOptions: Sendable {
    /// Ends of lines within quotes, in a file whose rows end the same way: they may have been line feeds before a
    /// program for Windows saved them.
    public enum QuotedBreaks: String, CaseIterable, Sendable {
        case keep
        case lineFeed = "lf"
    }

    public enum Quoting: String, CaseIterable, Sendable {
        /// As in RFC 4180.
        case csv
        /// Quotes are ordinary characters.
        case literal = "none"
    }

    /// Nil: as the file begins.
    public var format: RecordFormat?
    public var columns = RecordColumns()
    public var keyForm = FieldEncoding.mixed
    public var valueForm = FieldEncoding.mixed
    /// Nil: the one that the names of the columns stand between.
    public var separator: UInt8?
    /// Counts where no byte order mark tells it. Nil: UTF-8, or UTF-16 where it can be nothing else.
    public var encoding: TextEncoding?
    /// Spaces around fields without quotes are none of theirs.
    public var trims = false
    /// Rows may lack fields at their end, which are empty.
    public var takesShortRows = false
    /// Nil: such a file is not read.
    public var quotedBreaks: QuotedBreaks?
    /// Nil: `csv`, but ambiguous rows are reported or refused.
    public var quoting: Quoting?
    /// If false, `columns` holds column numbers.
    public var hasHeader = true
    /// Removes the apostrophes that an export for spreadsheets adds.
    public var isForSpreadsheet = false

    public init() {}
}

/// How often something was met, and on which line first.
public struct Tally: Hashable, Sendable {
    public private(set) var count = 0
    public private(set) var line = 0

    public init() {}

    public mutating func add(_ line: Int) {
        if count == 0 { self.line = line }
        count += 1
    }
}

/// What was read otherwise than as it stands there, or may be meant otherwise.
public struct ReadingNotes: Hashable, Sendable {
    public internal(set) var rowsAboveHeader = 0
    public internal(set) var emptyRows = 0
    /// Rows as another file begins, behind the first one: records, if they are not what is left of joining files.
    public internal(set) var otherBeginnings = Tally()
    /// Fields without quotes that have spaces around them, which stay.
    public internal(set) var spacedFields = Tally()
    /// Keys in which accents are characters of their own, as macOS has them: other keys than those that look alike.
    public internal(set) var looseAccents = Tally()
    /// Those whose bytes stood as a data URL.
    public internal(set) var markedFields = Tally()
    /// TSV rows with a quoted field that needs no quotes, which may therefore be data.
    public internal(set) var removedQuotes = Tally()
    /// Rows with a quoted field whose lines look like rows themselves.
    public internal(set) var joinedRows = Tally()
    /// Fields that appear to be escaped for a spreadsheet, and were read verbatim.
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
            otherBeginnings,
            "rows that look like the beginning of another file, imported as records")
        add(
            spacedFields, "fields with leading or trailing spaces, which are kept",
            "; --trim removes them")
        add(looseAccents, "keys with combining accents, which differ from their precomposed forms")
        add(markedFields, "fields that are read as bytes because they begin with data:;base64, ")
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
