// Reads the records of a file that comes in pieces, and holds no more of it than a piece and one record.

import KVBase

/// Bytes go in as they come, records come out. Where a file can be read in two ways, and the options do not say
/// which is meant, it is not read.
public struct RecordFileReader {
    /// Longest row or object: the longest key and value in the longest form, and as much again.
    private static let rowBytesMax = 32 << 20

    private let options: ReadingOptions
    private var decoder: TextDecoder
    /// Read up to `position`.
    private var text: Bytes = []
    private var position = 0
    private var isLast = false
    /// Unread bytes below which another look at the row at hand is no use, so that long ones are not looked at for
    /// each piece.
    private var wanted = 1
    private var line = 1
    private var table: TableReader?
    private var objects: ObjectReader?
    public private(set) var notes = ReadingNotes()

    public init(_ options: ReadingOptions) {
        self.options = options
        decoder = TextDecoder(options.encoding)
    }

    /// Takes what comes next in the file.
    public mutating func append(_ bytes: Bytes) {
        text.removeSubrange(..<position)
        position = 0
        decoder.decode(bytes, isLast: false, into: &text)
    }

    /// Nothing more comes.
    public mutating func finish() {
        decoder.decode([], isLast: true, into: &text)
        isLast = true
    }

    /// The next record; nil when more bytes are needed, or behind `finish` when there is none. Nothing can be read
    /// behind a problem.
    public mutating func next() throws(FileProblem) -> FileRecord? {
        while true {
            let unread = text.count - position
            // What could not be decoded is missing at the end of the text.
            let isWhole = isLast && decoder.problem == nil
            guard unread > 0, unread >= wanted || isLast || decoder.problem != nil else {
                try checkEnd(isWhole: isWhole)
                return nil
            }
            switch try step(isLast: isWhole) {
            case .passed(let end, let lineEnds, let record):
                position = end
                line += lineEnds
                wanted = 1
                if let record { return record }
            case .needsMore:
                try checkEnd(isWhole: false)
                guard unread < Self.rowBytesMax else {
                    throw FileProblem(
                        line: line,
                        message:
                            "the record does not end within \(Self.rowBytesMax >> 20) MiB: is a"
                            + " quote missing?")
                }
                wanted = min(2 * unread, Self.rowBytesMax)
                return nil
            }
        }
    }

    private mutating func step(isLast: Bool) throws(FileProblem) -> ReadingStep {
        if table != nil {
            return try table!.step(text, position, line: line, isLast: isLast, &notes)
        }
        if objects != nil {
            return try objects!.step(text, position, line: line, isLast: isLast, &notes)
        }
        var format = options.format ?? (options.hasHeader ? nil : .csv)
        if format == nil {
            guard let first = text[position...].first(where: { !JSONScanner.isSpace($0) }) else {
                return isLast ? .passed(end: text.count, lineEnds: 0, nil) : .needsMore
            }
            let isJSON = first == UInt8(ascii: "{") || first == UInt8(ascii: "[")
            format = isJSON ? .jsonl : .csv
        }
        if format == .jsonl {
            objects = ObjectReader(options)
        } else {
            table = TableReader(options)
        }
        return .passed(end: position, lineEnds: 0, nil)
    }

    /// There is nothing to be read now: whether that is as it should be.
    private func checkEnd(isWhole: Bool) throws(FileProblem) {
        if let problem = decoder.problem {
            throw FileProblem(
                line: line + RowScanner.lineEnds(in: text, position..<text.count), message: problem)
        }
        guard isWhole else { return }
        try table?.end(line: line)
        try objects?.end(line: line)
        // In a format without a header, an empty file is an empty table.
        if table == nil, objects == nil, options.hasHeader, options.format != .jsonl {
            throw FileProblem(line: 1, message: "the file is empty")
        }
    }
}
