// The text format that PostgreSQL's COPY TO and MySQL's SELECT INTO OUTFILE write.

import KVBase

enum BackslashEscapes {
    static let backslash = UInt8(ascii: "\\")
    /// A field that stands for NULL.
    static let null = Bytes(#"\N"#.utf8)
    /// The row that ends the data in a dump of PostgreSQL.
    static let endOfData = Bytes(#"\."#.utf8)

    private static let controls: [UInt8: UInt8] = [
        UInt8(ascii: "0"): 0x00, UInt8(ascii: "b"): 0x08, UInt8(ascii: "t"): 0x09,
        UInt8(ascii: "n"): 0x0A, UInt8(ascii: "v"): 0x0B, UInt8(ascii: "f"): 0x0C,
        UInt8(ascii: "r"): 0x0D, UInt8(ascii: "Z"): 0x1A,
    ]

    /// Returns the bytes that `field` stands for, or nil if it has an escape that these programs do not write.
    static func decode(_ field: Bytes) -> Bytes? {
        var (content, rest) = (Bytes(), field[...])
        while let byte = rest.popFirst() {
            guard byte == backslash else {
                content.append(byte)
                continue
            }
            guard let escaped = rest.popFirst() else { return nil }
            if let control = controls[escaped] {
                content.append(control)
                continue
            }
            let character = Character(Unicode.Scalar(escaped))
            guard character.isASCII, !character.isLetter, !character.isNumber else { return nil }
            content.append(escaped)
        }
        return content
    }

    /// Returns whether `field` would be valid and different if it were decoded.
    static func looksEscaped(_ field: Bytes) -> Bool {
        field.contains(backslash) && decode(field) != nil
    }
}
