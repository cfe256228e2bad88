// Detects rows whose quotes may be data. CSV has a standard for quoting, but TSV has two dialects:
// spreadsheets quote it like CSV, while most other programs write quotes literally.

import KVBase

struct QuotingCheck {
    private static let tab: UInt8 = 0x09

    let fieldCount: Int
    let keyColumn: Int

    /// Checks whether the quotes in a row may be literal data rather than CSV quoting, and adds a warning to `notes` if
    /// so. Throws if a quoted TSV field joins lines that are all valid rows. `row` must have just scanned the row at
    /// offset `start`.
    func check(
        _ row: RowScanner, in text: Bytes, from start: Int, line: Int, _ notes: inout ReadingNotes
    ) throws(FileProblem) {
        // Quotes around every field are no accident.
        guard row.fields.contains(where: \.isQuoted), !row.fields.allSatisfy(\.isQuoted) else {
            return
        }
        let isTSV = row.separator == Self.tab
        if isTSV, row.fields.contains(where: { Self.hasNeedlessQuotes($0, in: text) }) {
            notes.removedQuotes.add(line)
        }
        let column = row.fields.firstIndex {
            $0.isQuoted && RowScanner.lineEnds(in: text, $0.start..<$0.end) > 0
        }
        guard let column else { return }
        let (rows, others) = literalLines(in: text, start..<row.end, separator: row.separator)
        guard rows > 1, isTSV || others == 0 else { return }
        guard isTSV, others == 0 else { return notes.joinedRows.add(line) }
        throw FileProblem(
            line: line, column: column + 1,
            message:
                "the quote that opens here joins \(rows) lines that each look like a row: use"
                + " --quoting none if quotes are data, or --quoting csv if they enclose one field")
    }

    private static func hasNeedlessQuotes(_ field: RowScanner.Field, in text: Bytes) -> Bool {
        field.isQuoted && !RecordFileWriter.needsQuotes(text[field.start..<field.end], tab)
    }

    /// Rescans `range` with quotes as ordinary characters. Returns how many nonempty lines are valid rows (the expected
    /// number of fields and a key), and how many are not.
    private func literalLines(
        in text: Bytes, _ range: Range<Int>, separator: UInt8
    ) -> (rows: Int, others: Int) {
        var scanner = RowScanner(trims: false, quoting: .literal)
        scanner.separator = separator
        var (rows, others, start) = (0, 0, range.lowerBound)
        while start < range.upperBound {
            guard (try? scanner.scan(text, from: start, isLast: true)) == true else {
                return (rows, others + 1)
            }
            if scanner.fields.count == fieldCount, !scanner.fields[keyColumn].isEmpty {
                rows += 1
            } else if !scanner.fields.allSatisfy(\.isEmpty) {
                others += 1
            }
            start = scanner.end
        }
        return (rows, others)
    }
}
