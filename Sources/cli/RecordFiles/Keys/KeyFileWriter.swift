import KVBase

/// Writes the lines of a key file. It counts a stream's entries across lines, so that it can omit
/// the counters that an import derives by itself.
public struct KeyFileWriter {
    /// The number of elements in the lines of the current key so far.
    private var elementCount = 0

    public init() {}

    public mutating func append(_ entry: KeyEntry, to file: inout Bytes) {
        KeyLine.append(entry, earlierElements: elementCount, to: &file)
        elementCount = entry.hasMore ? elementCount + entry.content.count : 0
    }
}
