// Reads JSON Lines and its variants: concatenated objects, objects over several lines, and arrays.

import KVBase

struct ObjectReader {
    private enum State {
        case beginning
        case betweenObjects
        case withinList
        case afterList
    }

    private let options: ReadingOptions
    private let names: [Bytes]
    private var state = State.beginning
    private var frame = ExportFrame()

    init(_ options: ReadingOptions) {
        self.options = options
        names = [options.columns.key, options.columns.value, options.deadlineColumn].compactMap {
            $0.map { Bytes($0.utf8) }
        }
    }

    /// Reads the next object or separator at `position`, which must be within `text`.
    mutating func step(
        _ text: Bytes, _ position: Int, line: Int, isLast: Bool, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> ReadingStep {
        // A comma between objects changes nothing.
        let start = text[position...].firstIndex {
            !JSONScanner.isSpace($0) && ($0 != UInt8(ascii: ",") || state == .beginning)
        }
        guard let start, start == position else {
            // A final CR may be the first half of a CR LF.
            let isWhole = isLast || text.last != 0x0D
            let end = start ?? (isWhole ? text.count : text.count - 1)
            guard end > position else { return .needsMore }
            let lineEnds = RowScanner.lineEnds(in: text, position..<end)
            return .passed(end: end, lineEnds: lineEnds, nil)
        }
        switch (text[start], state) {
        case (UInt8(ascii: "["), .beginning): state = .withinList
        case (UInt8(ascii: "]"), .withinList): state = .afterList
        case (UInt8(ascii: "{"), .beginning), (UInt8(ascii: "{"), .betweenObjects),
            (UInt8(ascii: "{"), .withinList):
            if state == .beginning { state = .betweenObjects }
            return try object(text, start, line: line, isLast: isLast, &notes)
        default:
            let example = "{\"\(options.columns.key)\":\"a\",\"\(options.columns.value)\":\"1\"}"
            throw problem(
                text, start, start, line: line,
                "expected an object such as \(example); for tabular data use --format csv")
        }
        return .passed(end: start + 1, lineEnds: 0, nil)
    }

    /// Checks the end of the file, and throws if an export or a top-level array is still open.
    func end(line: Int) throws(FileProblem) {
        try frame.end(line: line)
        guard state == .withinList else { return }
        throw FileProblem(
            line: line, message: "unterminated array of objects: the file may be truncated")
    }

    private mutating func object(
        _ text: Bytes, _ start: Int, line: Int, isLast: Bool, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> ReadingStep {
        var scanner = JSONScanner(text, from: start, isLast: isLast)
        let found: (members: [JSONScanner.Member?], others: [Bytes])
        do throws(JSONScanner.Stop) {
            found = try scanner.object(names)
        } catch {
            guard case .problem(let position, let message) = error else { return .needsMore }
            throw problem(text, start, position, line: line, message)
        }
        let (end, lineEnds) = (
            scanner.position, RowScanner.lineEnds(in: text, start..<scanner.position)
        )
        if found.others.contains(ExportFrame.member),
            try frame.read(text, at: start, line: line) != nil
        {
            return .passed(end: end, lineEnds: lineEnds, nil)
        }
        frame.countLine()
        for name in found.others {
            notes.ignore(column: "'\(String(decoding: name.prefix(40), as: UTF8.self))'")
        }
        /// Returns the text of member `index`. Its `column` is an offset in `text`, which `problem` converts for
        /// errors.
        func field(_ index: Int) throws(FileProblem) -> FieldReading.Field {
            guard let member = found.members[index] else {
                let others = found.others.map {
                    "'\(String(decoding: $0.prefix(40), as: UTF8.self))'"
                }
                throw problem(
                    text, start, start, line: line,
                    "the JSON object has no field '\(options.columns.all[index])'"
                        + (others.isEmpty ? "" : "; it has \(others.joined(separator: ", "))"))
            }
            switch member.value {
            case .string(let bytes), .other(let bytes): return (bytes, member.position)
            case .null:
                throw problem(
                    text, start, member.position, line: line,
                    "'\(options.columns.all[index])' is null, which a record cannot store")
            }
        }
        let key = try field(0)
        if case .null? = found.members[1]?.value {
            notes.nulls.add(line)
            return .passed(end: end, lineEnds: lineEnds, nil)
        }
        let value = try field(1)
        // A record without a TTL may omit the field.
        var deadline: FieldReading.Field?
        if names.count > 2, let member = found.members[2] {
            if case .null = member.value {} else { deadline = try field(2) }
        }
        let record: FileRecord
        do throws(FileProblem) {
            record = try FieldReading(options: options, line: line).record(
                key: key, value: value, deadline: deadline, &notes)
        } catch {
            throw problem(text, start, error.column ?? start, line: line, error.message)
        }
        return .passed(end: end, lineEnds: lineEnds, record)
    }

    /// Builds a `FileProblem` with the line and column of offset `position` in `text`, given that offset `start` is on
    /// `line`. The column counts from the beginning of the line, or of `text` if the line began earlier.
    private func problem(
        _ text: Bytes, _ start: Int, _ position: Int, line: Int, _ message: String
    ) -> FileProblem {
        let beginning = text[..<position].lastIndex { $0 == 0x0A || $0 == 0x0D }.map { $0 + 1 } ?? 0
        return FileProblem(
            line: line + RowScanner.lineEnds(in: text, start..<position),
            column: position - beginning + 1, message: message)
    }
}
