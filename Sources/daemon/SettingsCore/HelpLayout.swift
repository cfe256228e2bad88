// Line breaking for the help of all programs.

public enum HelpLayout {
    /// The most columns in a line of help.
    public static let width = 100

    /// Joins `words` with spaces into lines of at most `columns` characters. A word is never divided.
    public static func fill(_ words: [String], columns: Int = width) -> [String] {
        var lines: [String] = []
        for word in words {
            if let last = lines.last, last.count + 1 + word.count <= columns {
                lines[lines.count - 1] += " " + word
            } else {
                lines.append(word)
            }
        }
        return lines
    }

    public static func words(_ text: some StringProtocol) -> [String] {
        text.split(separator: " ").map { String($0) }
    }

    /// Wraps the lines of `text` that exceed `width`. If such a line does not end with a period, its overflow is joined
    /// to the next line.
    public static func wrap(_ text: String) -> String {
        var lines: [String] = []
        var isUnfinished = false
        for part in text.split(separator: "\n", omittingEmptySubsequences: false) {
            let line = isUnfinished && !part.isEmpty ? "\(lines.removeLast()) \(part)" : "\(part)"
            lines += line.count > width ? fill(words(line)) : [line]
            isUnfinished = line.count > width && line.last != "."
        }
        return lines.joined(separator: "\n")
    }
}
