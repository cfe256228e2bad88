// Reads a key file in pieces, holding at most one piece and one line.

import KVBase

public struct KeyFileReader {
    private static let lineBytesMax = 32 << 20

    private var decoder = TextDecoder(nil)
    private var text: Bytes = []
    /// The next line begins at `start`, and does not end before `searched`.
    private var (start, searched) = (0, 0)
    private var line = 1
    private var isFinished = false
    /// The table that the next entry must continue.
    private var openTable: Bytes?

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

    /// Nil if more bytes are needed or, after `finish`, at the end.
    public mutating func next() throws(FileProblem) -> KeyEntry? {
        while let end = text[searched...].firstIndex(of: 0x0A) {
            let content = Bytes(text[start..<end])
            (start, searched) = (end + 1, end + 1)
            defer { line += 1 }
            if content.allSatisfy(JSONScanner.isSpace) { continue }
            let entry = try KeyLineParser(text: content, line: line).entry()
            if let openTable {
                guard case .table = entry.content, entry.key == openTable else { throw cutTable }
            }
            openTable = entry.hasMore ? entry.key : nil
            return entry
        }
        searched = text.count
        if let problem = decoder.problem { throw FileProblem(line: line, message: problem) }
        guard text.count - start <= Self.lineBytesMax else {
            throw FileProblem(
                line: line, message: "the line exceeds \(Self.lineBytesMax >> 20) MiB")
        }
        guard !isFinished || openTable == nil else { throw cutTable }
        return nil
    }

    private var cutTable: FileProblem {
        FileProblem(
            line: line,
            message: "the rest of the preceding table is missing: the file may be truncated")
    }
}
