// Escapes binary keys for the output.

import KVBase

/// Record keys in the output. Unlike `EscapedText`, it has lowercase digits, which scripts may compare.
enum PrintedKey {
    /// Bytes outside printable ASCII, and the backslash, as `\xNN`.
    static func escaped(_ bytes: Bytes) -> String {
        var text = ""
        for byte in bytes {
            if byte >= 0x20, byte < 0x7F, byte != UInt8(ascii: "\\") {
                text.unicodeScalars.append(Unicode.Scalar(byte))
            } else {
                text += "\\x" + hex(UInt64(byte), count: 2)
            }
        }
        return text
    }
}
