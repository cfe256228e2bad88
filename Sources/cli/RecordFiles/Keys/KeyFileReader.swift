// Reads a key file in pieces, holding at most one piece and one line.

import KVBase
import TextDecoding

public struct KeyFileReader {
    private static let lineBytesMax = 32 << 20

    private var decoder = FileDecoder()
    private var frame = ExportFrame()
    private var text: Bytes = []
    /// Offsets in `text`: the start of the next line, and the position at which the search for its line feed resumes.
    private var (start, searched) = (0, 0)
    private var line = 1
    private var isFinished = false
    /// The previous entry, if the next one must continue its key.
    private var open: KeyEntry?
    /// The number of elements in all parts of the current key so far.
    private var elementCount = 0
    private var highestID = StreamItem.ID.zero

    public init() {}

    public mutating func append(_ bytes: Bytes) {
        text.removeSubrange(..<start)
        (start, searched) = (0, searched - start)
        decoder.decode(bytes, isLast: false, into: &text)
    }

    public mutating func finish() {
        decoder.decode([], isLast: true, into: &text)
        if decoder.problem == nil, start < text.count { text.append(0x0A) }
        isFinished = true
    }

    /// Returns the next entry. Returns nil if more input is needed or, after `finish`, at the end of the file.
    public mutating func next() throws(FileProblem) -> KeyEntry? {
        while let end = text[searched...].firstIndex(of: 0x0A) {
            let content = Bytes(text[start..<end])
            (start, searched) = (end + 1, end + 1)
            defer { line += 1 }
            if content.allSatisfy(JSONScanner.isSpace) { continue }
            guard let entry = try entry(in: content) else { continue }
            frame.countLine()
            try follow(entry)
            return entry
        }
        searched = text.count
        if let problem = decoder.problem {
            throw FileProblem(line: line, message: problem.causeAndAdvice)
        }
        guard text.count - start <= Self.lineBytesMax else {
            throw FileProblem(
                line: line, message: "the line exceeds \(Self.lineBytesMax >> 20) MiB")
        }
        guard isFinished else { return nil }
        guard open == nil else { throw cutKey }
        try frame.end(line: line)
        return nil
    }

    /// Parses a line. Returns nil for the first or last line of an export.
    private mutating func entry(in content: Bytes) throws(FileProblem) -> KeyEntry? {
        do throws(FileProblem) {
            return try KeyLineParser(text: content, line: line).entry()
        } catch {
            guard let end = try frame.read(content, at: 0, line: line),
                content[end...].allSatisfy(JSONScanner.isSpace)
            else { throw error }
            guard open == nil else { throw cutKey }
            return nil
        }
    }

    /// Checks that `entry` is consistent with the earlier parts of its key.
    private mutating func follow(_ entry: KeyEntry) throws(FileProblem) {
        func problem(_ message: String) -> FileProblem { FileProblem(line: line, message: message) }
        let content = entry.content
        if let open {
            guard entry.key == open.key, content.type == open.content.type,
                content.isTable == open.content.isTable
            else { throw cutKey }
            guard entry.expires == open.expires else {
                throw problem("all lines of a key must have the same 'expires'")
            }
        } else {
            (elementCount, highestID) = (0, .zero)
        }
        open = entry.hasMore ? entry : nil
        elementCount += content.count
        if case .stream(let items, let history) = content {
            for item in items {
                guard item.id > highestID else {
                    throw problem("stream ID \(item.id) must be greater than \(highestID)")
                }
                highestID = item.id
            }
            guard history == nil || !entry.hasMore else {
                throw problem("only the last line of a stream can have 'lastId'")
            }
            guard history?.lastID ?? highestID >= highestID else {
                throw problem("'lastId' must be at least \(highestID)")
            }
            guard history?.entriesAdded ?? .max >= UInt64(elementCount) else {
                throw problem("'entriesAdded' must be at least \(elementCount)")
            }
        } else if elementCount == 0, !entry.hasMore, !content.isTable {
            let noun = content.type == .hash ? "field" : "element"
            throw problem("a \(content.type.rawValue) needs at least one \(noun)")
        }
    }

    private var cutKey: FileProblem {
        FileProblem(
            line: line,
            message: "the rest of the preceding key is missing: the file may be truncated")
    }
}
