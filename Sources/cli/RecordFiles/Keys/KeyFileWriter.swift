import KVBase

/// Writes the lines of a key file. It counts a stream's entries across lines, so that it can omit
/// the counters that an import derives by itself.
public struct KeyFileWriter {
    /// The number of elements in the lines of the current key so far.
    private var elementCount = 0
    private var lines = 0

    public init() {}

    public func begin(_ file: inout Bytes) { file += ExportFrame.firstLine }

    /// Appends the line without which an import refuses a file that `begin` has begun.
    public func finish(_ file: inout Bytes) { file += ExportFrame.lastLine(lines: lines) }

    public mutating func append(_ entry: KeyEntry, to file: inout Bytes) {
        KeyLine.append(entry, earlierElements: elementCount, to: &file)
        elementCount = entry.hasMore ? elementCount + entry.content.count : 0
        lines += 1
    }
}
