// Reads the records of a file in pieces, holding at most one piece and one record.

import KVBase
import TextDecoding

/// Parses the records of a file that arrives in pieces. It rejects ambiguous input, such as an unclear separator or
/// quoting, unless the options resolve the ambiguity.
public struct RecordFileReader {
    /// The size limit of a row or object: twice the longest key and value in the longest encoding.
    private static let rowBytesMax = 32 << 20

    private let options: ReadingOptions
    private var decoder: FileDecoder
    /// The decoded input, which has been parsed up to `position`.
    private var text: Bytes = []
    private var position = 0
    private var isLast = false
    /// The number of unparsed bytes to accumulate before the next attempt to parse, so that a long row is not rescanned
    /// after each `append`.
    private var wanted = 1
    private var line = 1
    private var table: TableReader?
    private var objects: ObjectReader?
    public private(set) var notes = ReadingNotes()

    public init(_ options: ReadingOptions) {
        self.options = options
        decoder = FileDecoder(encoding: options.encoding)
    }

    /// Adds the next bytes of the file to the input.
    public mutating func append(_ bytes: Bytes) {
        text.removeSubrange(..<position)
        position = 0
        decoder.decode(bytes, isLast: false, into: &text)
    }

    /// Marks the end of the file.
    public mutating func finish() {
        decoder.decode([], isLast: true, into: &text)
        isLast = true
    }

    /// Returns the next record. Returns nil if more input is needed or, after `finish`, at the end of the file. Reading
    /// cannot continue after an error.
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

    /// Checks the state at the end of the available text. Throws if decoding has failed or, if `isWhole` says that the
    /// whole file was read, if the file is empty or incomplete.
    private func checkEnd(isWhole: Bool) throws(FileProblem) {
        if let problem = decoder.problem {
            throw FileProblem(
                line: problem.line ?? line,
                message: problem.cause
                    + "; correct the file, or name the encoding in which it was saved with --encoding"
            )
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
