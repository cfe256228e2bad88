/// A table whose columns are as wide as their widest cell. Cells may carry color.
struct TextTable {
    /// A column's title and formatting. A string literal creates a left-aligned column with that title.
    struct Column: ExpressibleByStringLiteral {
        var title: String
        var isNumber = false
        /// Whether the cells are keys, which are shortened because they may be a megabyte long.
        var isKey = false

        static func text(_ title: String) -> Column { Column(title: title) }
        static func number(_ title: String) -> Column { Column(title: title, isNumber: true) }
        static func key(_ title: String) -> Column { Column(title: title, isKey: true) }
    }

    let columns: [Column]
    private(set) var rows: [[String]] = []

    init(_ columns: [Column]) { self.columns = columns }

    /// Adds a row, which must have one cell for each column.
    mutating func add(_ cells: [String]) {
        precondition(cells.count == columns.count)
        rows.append(zip(columns, cells).map { Self.plain($0.isKey ? Self.shortened($1) : $1) })
    }

    /// Shortens a long key in the middle, because adjacent keys often share a prefix.
    static func shortened(_ key: String) -> String {
        key.utf8.count > 48 ? "\(key.prefix(30))...\(key.suffix(15))" : key
    }

    /// Escapes untrusted text: line breaks and control characters become `\xNN`.
    static func plain(_ text: String) -> String { TerminalFilter.inline(text) }

    func lines(_ palette: Palette) -> [String] {
        let header = columns.map(\.title)
        let widths = columns.indices.map { column in
            (rows + [header]).map { Self.width($0[column]) }.max() ?? 0
        }
        func line(_ cells: [String]) -> String {
            var text = ""
            for (column, cell) in cells.enumerated() {
                let padding = String(repeating: " ", count: widths[column] - Self.width(cell))
                let isLast = column == cells.count - 1
                if columns[column].isNumber {
                    text += padding + cell
                } else {
                    text += isLast ? cell : cell + padding
                }
                if !isLast { text += "  " }
            }
            return text
        }
        return [palette.strong(line(header))] + rows.map(line)
    }

    /// Returns the number of columns that `text` occupies, not counting escape sequences.
    static func width(_ text: String) -> Int {
        var width = 0
        var inEscape = false
        for scalar in text.unicodeScalars {
            if inEscape {
                inEscape = scalar != "m"
            } else if scalar == "\u{1B}" {
                inEscape = true
            } else {
                width += 1
            }
        }
        return width
    }

    /// Truncates `line` to `columns` visible characters, and resets the color after the cut.
    static func cut(_ line: String, _ columns: Int) -> String {
        guard TextTable.width(line) > columns else { return line }
        var out = ""
        var width = 0
        var inEscape = false
        for scalar in line.unicodeScalars {
            if inEscape {
                inEscape = scalar != "m"
            } else if scalar == "\u{1B}" {
                inEscape = true
            } else if width == columns {
                break
            } else {
                width += 1
            }
            out.unicodeScalars.append(scalar)
        }
        return out + "\u{1B}[0m"
    }
}

extension TextTable.Column {
    init(stringLiteral title: String) { self.init(title: title) }
}

extension Palette {
    /// Returns the lines of a table that has one row of `cells` for each of `items`.
    func table<Item>(
        _ items: some Sequence<Item>, _ columns: [TextTable.Column], cells: (Item) -> [String]
    ) -> [String] {
        var table = TextTable(columns)
        for item in items { table.add(cells(item)) }
        return table.lines(self)
    }
}
