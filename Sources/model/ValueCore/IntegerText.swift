// Parses integers as strictly as Redis does.

extension Int64 {
    /// Parses a decimal integer. Returns nil unless `text` is in canonical form: no plus sign, leading zero or space.
    public init?(canonical text: UnsafeRawBufferPointer) {
        guard text.count <= 20, let number = Int64(String(decoding: text, as: UTF8.self)),
            "\(number)".utf8.elementsEqual(text)
        else { return nil }
        self = number
    }
}
