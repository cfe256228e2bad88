// How spreadsheets interpret the cells of a CSV or TSV file. Quotes make no difference to them.

import KVBase

enum SpreadsheetCell {
    private static let apostrophe = UInt8(ascii: "'")

    /// Whether a spreadsheet would evaluate `cell`. A signed number is not a formula.
    static func isFormula(_ cell: Bytes) -> Bool {
        let text = cell.drop(while: JSONScanner.isSpace)
        guard text.count > 1, let first = text.first, "=+-@".utf8.contains(first) else {
            return false
        }
        return Double(String(decoding: text, as: UTF8.self))?.isFinite != true
    }

    /// Returns `cell` with a leading apostrophe if a spreadsheet could read it as a formula, number, date or boolean.
    static func escaped(_ cell: Bytes) -> Bytes { staysText(cell) ? cell : [apostrophe] + cell }

    static func unescaped(_ cell: Bytes) -> Bytes {
        cell.first == apostrophe ? Bytes(cell.dropFirst()) : cell
    }

    /// Returns whether `cell` begins with an apostrophe that `escaped` probably added, rather than being text in single
    /// quotes.
    static func looksEscaped(_ cell: Bytes) -> Bool {
        cell.first == apostrophe && cell.last != apostrophe && !staysText(unescaped(cell))
    }

    /// Returns whether a spreadsheet reads `cell` as text. Dates such as `MAR1` depend on the
    /// locale, so only words without digits are considered safe.
    private static func staysText(_ cell: Bytes) -> Bool {
        let text = String(decoding: cell, as: UTF8.self)
        guard let first = text.first else { return true }
        return first.isLetter && !text.contains(where: \.isNumber)
            && !["true", "false"].contains(text.filter { !$0.isWhitespace }.lowercased())
    }
}
