// The cursors of KV.LIST: the last key of a page, as text where that fits.

import KVBase

enum KeyCursor {
    /// The longest key that is written in hexadecimal, so that its digits still fit into one argument.
    private static let hexKeyBytesMax = 512 << 10

    /// Encodes a key as a cursor: `k` and the key in hexadecimal, or `b` and the key itself when it is long. The letter
    /// keeps the cursor of an empty key non-empty.
    static func text(of key: Bytes) -> Bytes {
        if key.count > hexKeyBytesMax { return [UInt8(ascii: "b")] + key }
        return HexText.ascii(key, prefix: [UInt8(ascii: "k")])
    }

    /// Decodes the key in a KV.LIST cursor; nil if `text` is not a valid cursor.
    static func key(of text: UnsafeRawBufferPointer) -> Bytes? {
        if text.first == UInt8(ascii: "b") { return Bytes(text.dropFirst()) }
        guard text.first == UInt8(ascii: "k"), text.count % 2 == 1 else { return nil }
        var key: Bytes = []
        key.reserveCapacity(text.count / 2)
        for index in stride(from: 1, to: text.count, by: 2) {
            guard let high = nibble(text[index]), let low = nibble(text[index + 1]) else {
                return nil
            }
            key.append(high << 4 | low)
        }
        return key
    }

    private static func nibble(_ byte: UInt8) -> UInt8? {
        switch byte {
        case 0x30...0x39: byte - 0x30
        case 0x61...0x66: byte - 0x61 + 10
        default: nil
        }
    }
}
