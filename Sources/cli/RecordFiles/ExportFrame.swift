// The first and last line of an export in JSON Lines, by which an import notices that lines are missing.

import KVBase

/// Checks the exports within a file. It may have several, one after another, and lines outside any: those that people
/// or earlier releases wrote.
struct ExportFrame {
    static let member = Bytes("kvctl_export".utf8)
    static let firstLine = Bytes(#"{"kvctl_export":"begin"}"#.utf8) + [0x0A]

    /// `lines` counts those between the first and the last.
    static func lastLine(lines: Int) -> Bytes {
        Bytes(#"{"kvctl_export":"end","lines":\#(lines)}"#.utf8) + [0x0A]
    }

    private static let advice = "; if it was edited on purpose, delete its lines with kvctl_export"

    /// The number of lines since the first line of an export; nil outside an export.
    private var lines: Int?

    mutating func countLine() { lines? += 1 }

    /// Reads the JSON object at `position`, and returns the offset after it. Returns nil if it is neither the first
    /// nor the last line of an export.
    mutating func read(_ text: Bytes, at position: Int, line: Int) throws(FileProblem) -> Int? {
        var scanner = JSONScanner(text, from: position, isLast: true)
        guard let found = try? scanner.object([Self.member, Bytes("lines".utf8)]),
            found.others.isEmpty, case .string(let word)? = found.members[0]?.value
        else { return nil }
        switch (String(decoding: word, as: UTF8.self), found.members[1]?.value) {
        case ("begin", nil):
            try end(line: line)
            lines = 0
        case ("end", .other(let expected)?):
            guard let present = lines.take() else {
                throw FileProblem(
                    line: line, message: "the first line of the export is missing" + Self.advice)
            }
            guard expected == Bytes("\(present)".utf8) else {
                throw FileProblem(
                    line: line,
                    message:
                        "the export had \(String(decoding: expected.prefix(40), as: UTF8.self)) lines"
                        + " of data, but the file has \(present)" + Self.advice)
            }
        default: return nil
        }
        return scanner.position
    }

    /// Throws if an export lacks its last line.
    func end(line: Int) throws(FileProblem) {
        guard lines != nil else { return }
        throw FileProblem(
            line: line,
            message: "the file is truncated: the last line of the export is missing" + Self.advice)
    }
}
