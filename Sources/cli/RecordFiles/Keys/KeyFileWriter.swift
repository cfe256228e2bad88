// Writes the lines of a key file.

import KVBase

/// Counts the entries of a stream across its lines, so that a counter that an import derives is omitted.
public struct KeyFileWriter {
    /// In the lines of the current key so far.
    private var elementCount = 0

    public init() {}

    public mutating func append(_ entry: KeyEntry, to file: inout Bytes) {
        KeyLine.append(entry, earlierElements: elementCount, to: &file)
        elementCount = entry.hasMore ? elementCount + entry.content.count : 0
    }
}
