import KVBase

/// Escapes record keys for output. Unlike `EscapedText`, it writes hexadecimal digits in lowercase, as scripts expect.
enum PrintedKey {
    /// Writes the backslash and bytes outside printable ASCII as `\xNN`.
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
