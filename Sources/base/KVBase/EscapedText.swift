// Escapes arbitrary bytes for display.

public enum EscapedText {
    private static let digits = Bytes("0123456789ABCDEF".utf8)

    /// Returns printable ASCII unchanged, and the backslash and all other bytes as `\xNN`.
    public static func text(_ bytes: some Sequence<UInt8>) -> String {
        // Keys may have a megabyte. Other modules call this unspecialized, hence the loop over an array.
        var text: Bytes = []
        for byte in Bytes(bytes) {
            if byte >= 0x20, byte < 0x7F, byte != UInt8(ascii: "\\") {
                text.append(byte)
            } else {
                text += "\\x".utf8
                text += [digits[Int(byte >> 4)], digits[Int(byte & 0xF)]]
            }
        }
        return String(decoding: text, as: UTF8.self)
    }

    /// Returns `text` with its control characters escaped for display. With `keepsLayout`, tabs and line ends stay
    /// unchanged.
    ///
    /// Characters below 0x20 become `\xNN`. The other control characters, which JSON allows unescaped, become `\uNNNN`,
    /// so that a JSON document keeps its meaning.
    public static func printable(_ text: String, keepsLayout: Bool) -> String {
        guard text.unicodeScalars.contains(where: { isControl($0) && !(keepsLayout && $0 == "\n") })
        else { return text }
        var result = ""
        var rest = text.unicodeScalars[...]
        while let scalar = rest.popFirst() {
            let isLayout = scalar == "\n" || scalar == "\t" || scalar == "\r" && rest.first == "\n"
            if !isControl(scalar) || keepsLayout && isLayout {
                result.unicodeScalars.append(scalar)
            } else if scalar.value < 0x20 {
                result += Self.text([UInt8(scalar.value)])
            } else {
                result += "\\u" + hex(UInt64(scalar.value), count: 4)
            }
        }
        return result
    }

    /// Whether `scalar` is a C0 or C1 control character, DEL, or a Unicode character that breaks a line or reorders
    /// text.
    static func isControl(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar.value {
        case ..<0x20, 0x7F...0x9F, 0x2028...0x202E, 0x2066...0x2069: true
        default: false
        }
    }
}
