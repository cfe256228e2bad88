// Substring search on UTF-8 bytes, which is many times faster than on `String`.

extension ArraySlice<UInt8> {
    /// The index at which `part` first occurs. Precondition: `part` is not empty.
    public func firstIndex(ofBytes part: Bytes) -> Int? {
        guard count >= part.count else { return nil }
        let first = part[0]
        return (startIndex...endIndex - part.count).first { start in
            self[start] == first && self[start..<start + part.count].elementsEqual(part)
        }
    }
}
