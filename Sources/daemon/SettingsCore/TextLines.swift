// The lines of a text file, whichever editor saved it.

public enum TextLines {
    /// Splits a text at line endings of any kind.
    public static func split(_ text: String) -> [String] {
        text.split(omittingEmptySubsequences: false) { $0 == "\n" || $0 == "\r" || $0 == "\r\n" }
            .map(String.init)
    }

    /// Replaces non-breaking spaces with plain ones, and removes invisible characters.
    public static func plain(_ line: String) -> String {
        guard !line.utf8.allSatisfy({ $0 < 0x80 }) else { return line }
        var plain = String.UnicodeScalarView()
        for scalar in line.unicodeScalars {
            switch scalar {
            case "\u{FEFF}", "\u{200B}", "\u{2060}", "\u{AD}": continue
            default: plain.append(scalar.properties.isWhitespace && scalar != "\t" ? " " : scalar)
            }
        }
        return String(plain)
    }
}
