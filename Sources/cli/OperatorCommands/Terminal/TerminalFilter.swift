// Keeps keys, names and messages from controlling the operator's terminal.

import KVBase

/// Escapes every control character except kvctl's own colors.
enum TerminalFilter {
    /// A placeholder for ESC in kvctl's own color sequences, replaced on output. It is random so that data cannot
    /// imitate it, and has no `m`, at which `TextTable.width` ends a sequence.
    private static let marker = "\u{1B}\(UInt64.random(in: .min ... .max))"

    /// Returns the color sequence for an ANSI SGR `code`, with a marker in place of ESC so that the filter does not
    /// escape it.
    static func style(_ code: String) -> String { "\(marker)[\(code)m" }

    /// Escapes the control characters in `text`, including line breaks, for use within one line. kvctl's color markers
    /// stay until `output` converts them.
    static func inline(_ text: String) -> String {
        filter(text, keepsLayout: false, escape: marker)
    }

    /// Escapes the control characters in `text`, except line breaks and tabs, and converts kvctl's color markers to
    /// ANSI escape sequences.
    static func output(_ text: String) -> String {
        filter(text, keepsLayout: true, escape: "\u{1B}")
    }

    /// Escapes the control characters in stored data, for display on a terminal.
    static func output(raw bytes: Bytes) -> Bytes {
        Bytes(EscapedText.printable(String(decoding: bytes, as: UTF8.self), keepsLayout: true).utf8)
    }

    private static func filter(_ text: String, keepsLayout: Bool, escape: String) -> String {
        // Most text has no control character, and the search for markers is slow.
        guard EscapedText.printable(text, keepsLayout: keepsLayout) != text else { return text }
        return text.split(separator: marker, omittingEmptySubsequences: false)
            .map { EscapedText.printable(String($0), keepsLayout: keepsLayout) }
            .joined(separator: escape)
    }
}
