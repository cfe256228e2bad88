// Integers as Redis counts with them.

import KVBase

extension Int64 {
    /// Nil unless `text` is just what the number is written as: no plus, no zero in front, no space.
    public init?(canonical text: UnsafeRawBufferPointer) {
        guard text.count <= 20, let number = Int64(String(decoding: text, as: UTF8.self)),
            "\(number)".utf8.elementsEqual(text)
        else { return nil }
        self = number
    }
}
