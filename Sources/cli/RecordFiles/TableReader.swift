// CSV and TSV as spreadsheets, Windows and people save them.

import KVBase

/// The result of one attempt to parse the next row or object.
enum ReadingStep {
    /// The text does not hold a complete row or object yet.
    case needsMore
    /// The text up to offset `end` was consumed, including `lineEnds` line breaks. Its record, if any, is attached.
    case passed(end: Int, lineEnds: Int, FileRecord?)
}

/// Reads CSV and TSV. It finds the header and the separator by the expected column names.
struct TableReader {
    private static let quotingAdvice = "; if quotes are data, use --quoting none"
    private static let rowsAboveHeaderMax = 100
    private static let byteOrderMark: Bytes = [0xEF, 0xBB, 0xBF]
    private static let totalKeys = ["total", "total:", "totals", "grand total", "sum"].map {
        Bytes($0.utf8)
    }
    /// Ctrl-Z, which Windows appends when it concatenates files.
    private static let endOfText: UInt8 = 0x1A

    private let options: ReadingOptions
    private var separators: [UInt8]
    private var scanner: RowScanner
    private var header: TableHeader?
    /// The titles by which the header of an appended file is recognized.
    private let titles: (key: Bytes, value: Bytes)
    /// The columns that are not read, and have had no data so far.
    private var unreportedColumns: [Int] = []
    /// Whether the rows are those of an export, and the one that marks its end is still to come.
    private var awaitsEnd = false
    /// Detects rows whose quotes may be literal data. Nil if `options.quoting` is set, or the header is quoted or that of
    /// an export, since quoting is then unambiguous.
    private var quotingCheck: QuotingCheck?
    private var rowsAbove = 0
    /// The line and fields of the widest row seen while searching for the header. If no header is found, the error
    /// lists these fields as the likely column names.
    private var widest: (line: Int, names: [String]) = (0, [])
    /// Whether some row has ended with CR LF or CR.
    private var hasReturns = false

    init(_ options: ReadingOptions) {
        self.options = options
        scanner = RowScanner(trims: options.trims, quoting: options.quoting ?? .csv)
        let columns = options.hasHeader ? options.columns : RecordColumns()
        titles = (Bytes(columns.key.utf8), Bytes(columns.value.utf8))
        separators =
            if let separator = options.separator {
                [separator]
            } else if options.format == .tsv {
                [0x09]
            } else {
                [UInt8(ascii: ","), UInt8(ascii: ";"), 0x09, UInt8(ascii: "|")]
            }
    }

    /// Reads the next row at `position`, which must be within `text`.
    mutating func step(
        _ text: Bytes, _ position: Int, line: Int, isLast: Bool, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> ReadingStep {
        guard let header else {
            return try seekHeader(text, position, line: line, isLast: isLast, &notes)
        }
        do throws(RowProblem) {
            guard try scanner.scan(text, from: position, isLast: isLast) else { return .needsMore }
        } catch {
            throw problem(error, line: line)
        }
        hasReturns = hasReturns || scanner.endsWithReturn
        var record: FileRecord?
        if isBlank(text) {
            notes.emptyRows += 1
        } else if try !readAppendedHeader(text, after: header, line: line, &notes) {
            try checkCount(header, line: line)
            try quotingCheck?.check(scanner, in: text, from: position, line: line, &notes)
            record = try self.record(text, header, line: line, &notes)
        }
        return .passed(end: scanner.end, lineEnds: scanner.lineEnds, record)
    }

    /// Throws if the file has ended without the header that it must have, or within an export.
    func end(line: Int) throws(FileProblem) {
        if header == nil, options.hasHeader { throw missingHeader(line: line) }
        guard awaitsEnd else { return }
        throw FileProblem(
            line: line,
            message:
                "the file is truncated: no row has a value in the column \(RecordColumns.endOfExport);"
                + " if its last row was deleted on purpose, delete that column too")
    }

    private func problem(_ error: RowProblem, line: Int) -> FileProblem {
        let advice = error.isAboutQuotes && options.quoting == nil ? Self.quotingAdvice : ""
        return FileProblem(
            line: line + error.lineEnds, column: error.column, message: error.message + advice)
    }

    // MARK: Header

    private mutating func seekHeader(
        _ text: Bytes, _ position: Int, line: Int, isLast: Bool, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> ReadingStep {
        if line == 1 {
            guard let end = RowScanner.lineEnd(in: text, from: position, isLast: isLast) else {
                return .needsMore
            }
            if let separator = Self.separator(declaredBy: text[position..<end]) {
                if options.separator == nil { separators = [separator] }
                return .passed(end: end, lineEnds: 1, nil)
            }
        }
        guard options.hasHeader else {
            return try inferHeader(text, position, line: line, isLast: isLast, &notes)
        }
        var found: [TableHeader] = []
        var row: (end: Int, lineEnds: Int)?
        for separator in separators {
            scanner.separator = separator
            do throws(RowProblem) {
                guard try scanner.scan(text, from: position, isLast: isLast) else {
                    return .needsMore
                }
            } catch {
                guard error.isAboutQuotes else { throw problem(error, line: line) }
                // A title line above the header need not be valid CSV.
                continue
            }
            row = row ?? (scanner.end, scanner.lineEnds)
            let names = cells(text)
            if names.count > widest.names.count { widest = (line, names) }
            if let header = try TableHeader.find(
                options, in: names, separator: separator, line: line)
            {
                found.append(header)
            }
        }
        guard found.count < 2 else {
            throw FileProblem(
                line: line,
                message:
                    "the header contains several possible separators: choose one with --separator")
        }
        if let header = found.first {
            // Even the export of an empty table ends its header row.
            guard row?.lineEnds != 0 else {
                throw FileProblem(
                    line: line, message: "the file is truncated: it ends within its header row")
            }
            use(header, isQuoted: text[position] == RowScanner.quote)
            hasReturns = hasReturns || scanner.endsWithReturn
            notes.rowsAboveHeader = rowsAbove
        } else {
            rowsAbove += 1
            guard rowsAbove <= Self.rowsAboveHeaderMax else { throw missingHeader(line: line) }
        }
        if let row { return .passed(end: row.end, lineEnds: row.lineEnds, nil) }
        let end = RowScanner.lineEnd(in: text, from: position, isLast: isLast)
        return end.map { .passed(end: $0, lineEnds: 1, nil) } ?? .needsMore
    }

    /// For a file without a header row, infers the separator and the number of columns from the first record, without
    /// consuming it.
    private mutating func inferHeader(
        _ text: Bytes, _ position: Int, line: Int, isLast: Bool, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> ReadingStep {
        guard let columns = options.columns.indices, let last = columns.max() else {
            throw FileProblem(line: line, message: "without a header, select columns by number")
        }
        var found: [TableHeader] = []
        var failure: FileProblem?
        for separator in separators {
            scanner.separator = separator
            do throws(RowProblem) {
                guard try scanner.scan(text, from: position, isLast: isLast) else {
                    return .needsMore
                }
            } catch {
                failure = failure ?? problem(error, line: line)
                continue
            }
            if isBlank(text) {
                notes.emptyRows += 1
                return .passed(end: scanner.end, lineEnds: scanner.lineEnds, nil)
            }
            let count = scanner.fields.count
            guard count > (options.allowsShortRows ? max(1, columns[0]) : last) else { continue }
            found.append(
                TableHeader(
                    separator: separator, titles: Array(repeating: "", count: max(count, last + 1)),
                    key: columns[0], value: columns[1],
                    deadline: columns.count > 2 ? columns[2] : nil))
        }
        guard let header = found.first else {
            let message =
                "the first row has no column \(last + 1): check --separator and the column numbers"
            throw failure ?? FileProblem(line: line, message: message)
        }
        guard found.count == 1 else {
            throw FileProblem(
                line: line,
                message:
                    "the first row contains several possible separators: choose one with --separator"
            )
        }
        use(header, isQuoted: false)
        return .passed(end: position, lineEnds: 0, nil)
    }

    private mutating func use(_ header: TableHeader, isQuoted: Bool) {
        self.header = header
        scanner.separator = header.separator
        (unreportedColumns, awaitsEnd) = (header.unused, header.end != nil)
        let isDoubtful = options.quoting == nil && !isQuoted && header.end == nil
        quotingCheck =
            isDoubtful ? QuotingCheck(fieldCount: header.count, keyColumn: header.key) : nil
    }

    /// If the scanned row is the header of an appended file, uses it from here on and returns true. Two titles alone may
    /// also be a record, so that row is reported, or refused if the two readings give different later records.
    private mutating func readAppendedHeader(
        _ text: Bytes, after header: TableHeader, line: Int, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> Bool {
        func column(_ title: Bytes) -> Int? {
            scanner.fields.firstIndex { TableHeader.field(text[$0.start..<$0.end], is: title) }
        }
        guard let key = column(titles.key), let value = column(titles.value) else { return false }
        let cells = cells(text)
        let hasMark = cells[0].utf8.starts(with: Self.byteOrderMark)
        if options.hasHeader, hasMark || header.count > 2 && header.hasTitles(cells),
            let next = try TableHeader.find(
                options, in: cells, separator: header.separator, line: line)
        {
            try end(line: line)
            use(next, isQuoted: scanner.fields[0].isQuoted)
            notes.skippedHeaders.add(line)
            return true
        }
        guard header.end == nil else { return false }
        guard (key, value) == (header.key, header.value) || !options.hasHeader else {
            throw FileProblem(
                line: line, column: key + 1,
                message:
                    "the row looks like a header with the columns in another order: import each of"
                    + " the joined files by itself, or write this field as data:;base64,... if it is data"
            )
        }
        notes.repeatedHeaders.add(line)
        return false
    }

    private func cells(_ text: Bytes) -> [String] {
        scanner.fields.map { String(decoding: RowScanner.content(of: $0, in: text), as: UTF8.self) }
    }

    /// Returns the separator that a first line such as Excel's `sep=;` declares, or nil for any other line.
    private static func separator(declaredBy line: ArraySlice<UInt8>) -> UInt8? {
        let words = line.filter { $0 != 0x0A && $0 != 0x0D && $0 != RowScanner.quote }
        guard words.count == 5,
            String(decoding: words.prefix(4), as: UTF8.self).lowercased() == "sep="
        else { return nil }
        return words[4]
    }

    private func missingHeader(line: Int) -> FileProblem {
        let wanted = options.columns.all.map { "'\($0)'" }.joined(separator: ", ")
        let there = widest.names.prefix(12).map { "'\($0.prefix(40))'" }.joined(separator: ", ")
        return FileProblem(
            line: max(1, widest.line),
            message: widest.names.isEmpty
                ? "the file is empty"
                : "no header row has the columns \(wanted); this row has \(there): choose the"
                    + " columns with --key and --value, or use --no-header"
        )
    }

    // MARK: Records

    /// Returns whether all fields of the scanned row are blank, as in the empty rows that spreadsheets often write. A
    /// row that only marks the end of the data also counts as blank.
    private func isBlank(_ text: Bytes) -> Bool {
        if scanner.fields.count == 1, let field = scanner.fields.first, !field.isQuoted {
            let content = Bytes(text[field.start..<field.end])
            if content == [Self.endOfText] { return true }
            if options.quoting == .backslash, content == BackslashEscapes.endOfData { return true }
        }
        return scanner.fields.allSatisfy { field in
            !field.isQuoted
                && text[field.start..<field.end].allSatisfy { $0 == RowScanner.space || $0 == 0x09 }
        }
    }

    /// Throws if the row has too many or too few fields. That suggests an unquoted separator or
    /// line break, which would also shift the other fields.
    private func checkCount(_ header: TableHeader, line: Int) throws(FileProblem) {
        let count = scanner.fields.count
        let isGood =
            count >= header.count
            ? scanner.fields[header.count...].allSatisfy(\.isEmpty)
            : options.allowsShortRows && count > header.key
        guard !isGood else { return }
        let reference = options.hasHeader ? "the header" : "the first row"
        var message =
            "the row has \(count) field\(count == 1 ? "" : "s") where \(reference) has \(header.count)"
        if count < header.count, awaitsEnd { message += "; the file may be truncated" }
        if count < header.count, count > header.key {
            message += "; if trailing empty fields were omitted, use --short-rows"
        }
        if quotingCheck != nil, scanner.fields.contains(where: \.isQuoted) {
            message += Self.quotingAdvice
        }
        throw FileProblem(line: line, column: min(count, header.count) + 1, message: message)
    }

    /// Returns the record of the scanned row, or nil if its value is null.
    private mutating func record(
        _ text: Bytes, _ header: TableHeader, line: Int, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> FileRecord? {
        let endsExport = header.end.map { !field(text, $0).isEmpty } ?? false
        if endsExport { awaitsEnd = false }
        for column in unreportedColumns where !field(text, column).isEmpty {
            let title = header.titles[column]
            notes.ignore(column: title.isEmpty ? "column \(column + 1)" : "'\(title.prefix(40))'")
        }
        unreportedColumns = unreportedColumns.filter { field(text, $0).isEmpty }
        let key = try cell(text, header.key, line: line, &notes)
        guard !isNull(text, header.value) else {
            notes.nulls.add(line)
            return nil
        }
        let value = try cell(text, header.value, line: line, &notes)
        if header.end == nil, key.starts(with: Self.byteOrderMark) {
            notes.repeatedHeaders.add(line)
        }
        let isTotal = Self.totalKeys.contains { TableHeader.field(key[...], is: $0) }
        notes.totalLine = isTotal && !endsExport ? line : nil
        var deadline: FieldReading.Field?
        if let column = header.deadline {
            deadline = (try cell(text, column, line: line, &notes), column + 1)
        }
        return try FieldReading(options: options, line: line).record(
            key: (key, header.key + 1), value: (value, header.value + 1), deadline: deadline, &notes
        )
    }

    /// Returns a field of the scanned row as the file has it, without enclosing quotes.
    private func field(_ text: Bytes, _ column: Int) -> ArraySlice<UInt8> {
        guard column < scanner.fields.count else { return [] }
        return text[scanner.fields[column].start..<scanner.fields[column].end]
    }

    private func isNull(_ text: Bytes, _ column: Int) -> Bool {
        options.quoting == .backslash && field(text, column).elementsEqual(BackslashEscapes.null)
    }

    private func cell(
        _ text: Bytes, _ column: Int, line: Int, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> Bytes {
        guard !isNull(text, column) else { return [] }
        let cell = try content(text, column, line: line, &notes)
        if options.quoting == .backslash {
            guard let decoded = BackslashEscapes.decode(cell) else {
                throw FileProblem(
                    line: line, column: column + 1,
                    message:
                        "unknown escape: with --quoting backslash, a backslash is written twice")
            }
            return decoded
        }
        if quotingCheck != nil,
            cell == BackslashEscapes.null
                || scanner.separator == 0x09 && BackslashEscapes.looksEscaped(cell)
        {
            notes.backslashes.add(line)
        }
        if options.isForSpreadsheet { return SpreadsheetCell.unescaped(cell) }
        if SpreadsheetCell.looksEscaped(cell) { notes.escapedFields.add(line) }
        return cell
    }

    private func content(
        _ text: Bytes, _ column: Int, line: Int, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> Bytes {
        guard column < scanner.fields.count else { return [] }
        let field = scanner.fields[column]
        var content = RowScanner.content(of: field, in: text)
        if field.isQuoted {
            guard hasReturns, content.contains(0x0D) else { return content }
            switch options.quotedBreaks {
            case .keep: return content
            case .lineFeed: return Self.withLineFeeds(content)
            case nil:
                throw FileProblem(
                    line: line, column: column + 1,
                    message:
                        "the field contains line breaks that may have been converted when the"
                        + " file was saved: choose --line-breaks keep or --line-breaks lf"
                )
            }
        }
        func isPadding(_ byte: UInt8) -> Bool { byte == RowScanner.space || byte == 0x09 }
        guard let first = content.first, let last = content.last,
            isPadding(first) || isPadding(last)
        else { return content }
        if options.trims {
            content = Bytes(content.drop(while: isPadding))
            while let last = content.last, isPadding(last) { content.removeLast() }
        } else {
            notes.spacedFields.add(line)
        }
        return content
    }

    /// Converts CR LF and CR to line feeds.
    private static func withLineFeeds(_ content: Bytes) -> Bytes {
        var result: Bytes = []
        result.reserveCapacity(content.count)
        var followsReturn = false
        for byte in content {
            if byte != 0x0A || !followsReturn { result.append(byte == 0x0D ? 0x0A : byte) }
            followsReturn = byte == 0x0D
        }
        return result
    }
}
