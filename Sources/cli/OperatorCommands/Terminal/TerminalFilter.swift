// Keeps keys, names and messages from controlling the operator's terminal.

import KVBase

/// Escapes every control character except kvctl's own colors.
enum TerminalFilter {
    /// A placeholder for ESC in kvctl's own color sequences, replaced on output. It is random so that data cannot
    /// imitate it, and has no `m`, at which `TextTable.width` ends a sequence.
    private static let marker = "\u{1B}\(UInt64.random(in: .min ... .max))"

    /// The color sequence with this SGR code, in the form that passes the filter.
    static func style(_ code: String) -> String { "\(marker)[\(code)m" }

    /// Escapes `text` for use within one line. Color markers stay until `output` converts them.
    static func inline(_ text: String) -> String {
        filter(text, keepsLayout: false, escape: marker)
    }

    /// Escapes `text` for writing, and converts color markers to escape sequences.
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
