import KVBase

/// A set of deleted key ranges, each with its position in the order of changes. The parts are sorted, not empty, and do
/// not overlap; their ends are not nil. Where deletions overlap, the newest counts.
public struct DeletedRanges: Sendable {
    struct Part: Sendable {
        var range: KeyRange
        /// The deletion's position in the order of changes. Older changes of keys in the range do
        /// not count.
        var order: UInt32
    }

    private(set) var parts: [Part] = []
    /// An estimate of the memory in use.
    private(set) var memoryBytes = 0

    public var isEmpty: Bool { parts.isEmpty }
    public var ranges: some Sequence<KeyRange> { parts.lazy.map(\.range) }

    func part(around key: UnsafeRawBufferPointer) -> Part? {
        guard !parts.isEmpty else { return nil }
        let next = parts.partitioningIndex { compareBytes($0.range.start, key) > 0 }
        return next > 0 && parts[next - 1].range.contains(key) ? parts[next - 1] : nil
    }

    /// Adds a deletion that is newer than all others. `range` must have an end.
    mutating func insert(_ range: KeyRange, order: UInt32) {
        guard let end = range.end, !range.isEmpty else { return }
        let first = parts.partitioningIndex { compareBytes($0.range.end!, range.start) > 0 }
        let last = parts.partitioningIndex { compareBytes($0.range.start, end) >= 0 }
        var replacement = [Part(range: range, order: order)]
        if first < last {
            var (head, tail) = (parts[first], parts[last - 1])
            head.range.end = range.start
            tail.range.start = end
            if !head.range.isEmpty { replacement.insert(head, at: 0) }
            if !tail.range.isEmpty { replacement.append(tail) }
        }
        memoryBytes += Self.memoryBytes(of: replacement[...])
        memoryBytes -= Self.memoryBytes(of: parts[first..<last])
        parts.replaceSubrange(first..<last, with: replacement)
    }

    private static func memoryBytes(of parts: ArraySlice<Part>) -> Int {
        parts.reduce(0) { $0 + 96 + $1.range.start.count + $1.range.end!.count }
    }
}

func compareBytes(_ left: Bytes, _ right: UnsafeRawBufferPointer) -> Int {
    left.withUnsafeBytes { KVBase.compareBytes($0, right) }
}
