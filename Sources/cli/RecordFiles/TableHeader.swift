// Finds the columns of a CSV or TSV file by their titles.

import KVBase

struct TableHeader {
    private static let byteOrderMark: Bytes = [0xEF, 0xBB, 0xBF]

    var separator: UInt8
    /// The title of each column, as the file has it. They are empty in a file without a header row.
    var titles: [String]
    var key: Int
    var value: Int
    var deadline: Int?
    /// The column in which an export marks its last row.
    var end: Int?

    var count: Int { titles.count }

    /// The columns that an import does not read.
    var unused: [Int] { titles.indices.filter { ![key, value, deadline, end].contains($0) } }

    /// Returns the header if `titles` include all required columns, or else nil.
    static func find(
        _ options: ReadingOptions, in titles: [String], separator: UInt8, line: Int
    ) throws(FileProblem) -> TableHeader? {
        func position(of name: String) throws(FileProblem) -> Int? {
            let found = positions(of: name, in: titles)
            guard found.count < 2 else {
                throw FileProblem(
                    line: line, column: found[1] + 1,
                    message: "duplicate column '\(name)': give the columns different names")
            }
            return found.first
        }
        var named: [Int] = []
        for name in options.columns.all {
            guard let found = try position(of: name) else { return nil }
            named.append(found)
        }
        func optionalColumn(_ name: String?) throws(FileProblem) -> Int? {
            guard let name, let found = try position(of: name), !named.contains(found) else {
                return nil
            }
            return found
        }
        return TableHeader(
            separator: separator, titles: titles, key: named[0], value: named[1],
            deadline: named.count > 2 ? named[2] : try optionalColumn(options.deadlineColumn),
            end: try optionalColumn(RecordColumns.endOfExport))
    }

    /// Returns whether `titles` are those of this header, in any order.
    func hasTitles(_ titles: [String]) -> Bool {
        func sorted(_ titles: [String]) -> [String] {
            titles.map(Self.plain).filter { !$0.isEmpty }.sorted()
        }
        return sorted(titles) == sorted(self.titles)
    }

    /// A quick test for each field of a file: whether it is `title`, apart from ASCII case and padding.
    static func field(_ field: ArraySlice<UInt8>, is title: Bytes) -> Bool {
        var field = field.starts(with: byteOrderMark) ? field.dropFirst(3) : field
        while field.first == RowScanner.space { field.removeFirst() }
        while field.last == RowScanner.space { field.removeLast() }
        func lowercased(_ byte: UInt8) -> UInt8 {
            (0x41...0x5A).contains(byte) ? byte + 0x20 : byte
        }
        return field.count == title.count
            && field.elementsEqual(title) { lowercased($0) == lowercased($1) }
    }

    /// Returns the indices at which the column `name` occurs in `titles`. If there is no exact match, case and
    /// surrounding spaces are ignored.
    private static func positions(of name: String, in titles: [String]) -> [Int] {
        let exact = titles.indices.filter { titles[$0] == name }
        guard exact.isEmpty else { return exact }
        let plain = plain(name)
        return titles.indices.filter { self.plain(titles[$0]) == plain }
    }

    private static func plain(_ name: String) -> String {
        func isPadding(_ character: Character) -> Bool {
            character.isWhitespace || character == "\u{FEFF}"
        }
        let front = name.drop(while: isPadding)
        let end = front.lastIndex { !isPadding($0) }
        return end.map { front[...$0].lowercased() } ?? ""
    }
}
