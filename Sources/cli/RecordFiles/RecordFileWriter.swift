// Writes records in a form that `RecordFileReader` and spreadsheets read back unchanged.

import KVBase

public struct RecordFileWriter: Sendable {
    public let format: RecordFormat
    public let columns: RecordColumns
    public let keyEncoding: FieldEncoding
    public let valueEncoding: FieldEncoding
    /// Escapes CSV and TSV cells so that a spreadsheet treats them as text.
    public let isForSpreadsheet: Bool
    /// The number of records in the file. Set it to continue a file that another writer began.
    public var count = 0

    public init(
        _ format: RecordFormat, columns: RecordColumns, keyEncoding: FieldEncoding,
        valueEncoding: FieldEncoding, isForSpreadsheet: Bool = false
    ) {
        self.format = format
        self.columns = columns
        self.keyEncoding = keyEncoding
        self.valueEncoding = valueEncoding
        self.isForSpreadsheet = isForSpreadsheet
    }

    /// Appends a record, after the header if it is the first. Returns false, and appends nothing, if the encodings
    /// cannot represent it. A row of CSV or TSV stays open, since its last cell says whether another follows.
    public mutating func append(_ record: FileRecord, to file: inout Bytes) -> Bool {
        let isJSON = format == .jsonl
        guard let key = keyEncoding.encode(key: record.key, admitsControls: isJSON),
            let value = valueEncoding.encode(record.value, admitsControls: isJSON)
        else { return false }
        let deadline = record.deadline.map { Bytes(String($0).utf8) }
        if count == 0 { appendHeader(columns.all + [RecordColumns.endOfExport], to: &file) }
        count += 1
        guard isJSON else {
            let cells = [key, value] + (columns.deadline == nil ? [] : [deadline ?? []])
            file.append(0x0A)
            appendCells(isForSpreadsheet ? cells.map(SpreadsheetCell.escaped) : cells, to: &file)
            file.append(separator)
            return true
        }
        file.append(UInt8(ascii: "{"))
        append(columns.key, key, to: &file)
        file.append(UInt8(ascii: ","))
        append(columns.value, value, to: &file)
        if let name = columns.deadline, let deadline {
            file.append(UInt8(ascii: ","))
            JSONText.append(name, to: &file)
            file.append(UInt8(ascii: ":"))
            file += deadline
        }
        file += [UInt8(ascii: "}"), 0x0A]
        return true
    }

    /// Appends the end of the file, without which an import refuses it.
    public func finish(_ file: inout Bytes) {
        // An empty table has no row to mark.
        if count == 0 { appendHeader(columns.all, to: &file) }
        if format == .jsonl {
            file += ExportFrame.lastLine(lines: count)
        } else {
            file += (count == 0 ? "\n" : "yes\n").utf8
        }
    }

    /// Returns the records whose key or value, as written, a spreadsheet would evaluate as a formula. The result is
    /// empty for JSON Lines and with `isForSpreadsheet`.
    public func formulas(in records: [FileRecord]) -> [FileRecord] {
        guard format != .jsonl, !isForSpreadsheet else { return [] }
        func isFormula(_ bytes: Bytes, _ encoding: FieldEncoding) -> Bool {
            // Avoids encoding twice: only base64, with its `+`, can turn other data into a formula.
            guard encoding == .base64 || SpreadsheetCell.isFormula(bytes) else { return false }
            return encoding.encode(bytes, admitsControls: false).map(SpreadsheetCell.isFormula)
                ?? false
        }
        return records.filter {
            isFormula($0.key, keyEncoding) || isFormula($0.value, valueEncoding)
        }
    }

    private func append(_ name: String, _ text: Bytes, to file: inout Bytes) {
        JSONText.append(name, to: &file)
        file.append(UInt8(ascii: ":"))
        JSONText.append(String(decoding: text, as: UTF8.self), to: &file)
    }

    private var separator: UInt8 { format == .tsv ? 0x09 : UInt8(ascii: ",") }

    private func appendHeader(_ titles: [String], to file: inout Bytes) {
        guard format == .jsonl else { return appendCells(titles.map { Bytes($0.utf8) }, to: &file) }
        file += ExportFrame.firstLine
    }

    private func appendCells(_ fields: [Bytes], to file: inout Bytes) {
        for (index, field) in fields.enumerated() {
            if index > 0 { file.append(separator) }
            guard isForSpreadsheet || Self.needsQuotes(field[...], separator) else {
                file += field
                continue
            }
            file.append(RowScanner.quote)
            for byte in field {
                if byte == RowScanner.quote { file.append(byte) }
                file.append(byte)
            }
            file.append(RowScanner.quote)
        }
    }

    /// Returns whether a field must be quoted: it contains the separator, a quote or a line break, or it begins or ends
    /// with a space or tab, which some programs trim.
    static func needsQuotes(_ field: ArraySlice<UInt8>, _ separator: UInt8) -> Bool {
        guard let first = field.first, let last = field.last else { return false }
        return [first, last].contains { $0 == RowScanner.space || $0 == 0x09 }
            || field.contains {
                $0 == separator || $0 == RowScanner.quote || $0 == 0x0A || $0 == 0x0D
            }
    }
}
