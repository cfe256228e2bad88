// Bytes as people read them.

public enum EscapedText {
    private static let digits = Bytes("0123456789ABCDEF".utf8)

    /// Printable ASCII as it is, everything else and the backslash as `\xNN`.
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
}
