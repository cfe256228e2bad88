import KVBase

/// The file format of a table import or export. CSV and TSV follow RFC 4180, with any separator.
/// JSON Lines has one object for each record.
public enum RecordFormat: String, CaseIterable, Sendable {
    case csv
    case tsv
    case jsonl
}

public struct FileRecord: Hashable, Sendable {
    public var key: Bytes
    public var value: Bytes
    /// The expiry time in Unix milliseconds, or nil for a record without a TTL.
    public var deadline: UInt64?
    /// The line of the file on which the record begins, counted from 1.
    public var line: Int

    public init(key: Bytes, value: Bytes, deadline: UInt64? = nil, line: Int = 0) {
        self.key = key
        self.value = value
        self.deadline = deadline
        self.line = line
    }
}

/// The names of the columns, or JSON fields, that hold the parts of a record.
public struct RecordColumns: Hashable, Sendable {
    public static let defaultDeadline = "expires"
    /// The last column of an export in CSV or TSV. Only the last row has a value in it, so a file without that value
    /// is truncated. Unlike a closing row or a count, it lets a spreadsheet sort, add and delete rows.
    public static let endOfExport = "end_of_export"

    public var key = "key"
    public var value = "value"
    /// The column with the expiry time, or nil to write none. For reading, see `ReadingOptions.deadlineColumn`.
    public var deadline: String?

    public init() {}

    var all: [String] { [key, value] + [deadline].compactMap { $0 } }

    /// For a file without a header, whose columns are named 1, 2 and so on: the zero-based indices of
    /// key, value and expiry time. Nil unless the names are distinct column numbers.
    public var indices: [Int]? {
        let indices = all.compactMap { Int($0) }.filter { $0 > 0 }.map { $0 - 1 }
        return Set(indices).count == all.count ? indices : nil
    }
}

/// Why a file cannot be read, and where.
public struct FileProblem: Error, Hashable, Sendable, CustomStringConvertible {
    public var line: Int
    /// The column number in a CSV or TSV row, or the byte position in a line of JSON, counted from 1.
    public var column: Int?
    public var message: String

    public var description: String {
        "line \(line)\(column.map { ", column \($0)" } ?? ""): \(message)"
    }
}
