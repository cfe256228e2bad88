import KVBase

/// Key ranges that scans found to have no records. Tombstones cost a scan almost as much as records
/// until they are compacted, so the head of a queue would otherwise be rescanned forever.
///
/// Invariants: the ranges are in order, not empty, and neither overlap nor touch; their ends are not nil.
public struct EmptySpans: Sendable {
    /// The fewest tombstones for which an empty range is recorded, unless it overlaps or touches a range that is
    /// recorded already.
    public static let deletedMin = 64
    private static let spansMax = 1_024
    /// The longest key at which a range may begin or end, so that all ranges take a few megabytes
    /// at most.
    private static let keyBytesMax = 4 << 10

    private var spans: [KeyRange] = []

    public init() {}

    public var isEmpty: Bool { spans.isEmpty }

    /// Returns the end of the known empty range that contains `key`, where a scan from `key` may begin instead; nil if
    /// no such range contains it.
    public func start(for key: UnsafeRawBufferPointer) -> Bytes? {
        guard let index = position(of: key) else { return nil }
        return spans[index].end
    }

    /// Records that a scan of the range found only tombstones, `deleted` in number.
    public mutating func record(_ range: KeyRange, deleted: Int) {
        guard !range.isEmpty, let end = range.end,
            max(range.start.count, end.count) <= Self.keyBytesMax
        else { return }
        // Find the spans that the range overlaps or touches.
        let first = spans.partitioningIndex { compareBytes($0.end!, range.start) >= 0 }
        let last = spans.partitioningIndex { compareBytes($0.start, end) > 0 }
        guard first < last || deleted >= Self.deletedMin else { return }
        var joined = range
        if first < last {
            if compareBytes(spans[first].start, joined.start) < 0 {
                joined.start = spans[first].start
            }
            if compareBytes(spans[last - 1].end!, end) > 0 { joined.end = spans[last - 1].end }
        }
        spans.replaceSubrange(first..<last, with: [joined])
        if spans.count > Self.spansMax { spans.removeFirst() }
    }

    /// Removes the keys that an applied batch has written from the empty ranges.
    public mutating func apply(_ batch: EngineBatch) {
        guard !spans.isEmpty else { return }
        batch.forEachOperation { operation in
            guard case .put(let put, _) = operation, let index = position(of: put) else { return }
            guard put.count < Self.keyBytesMax else {
                spans.remove(at: index)
                return
            }
            let key = Bytes(put)
            let parts = [
                KeyRange(start: spans[index].start, end: key),
                KeyRange(start: key + [0], end: spans[index].end),
            ]
            spans.replaceSubrange(index...index, with: parts.filter { !$0.isEmpty })
            if spans.count > Self.spansMax { spans.removeFirst() }
        }
    }

    /// Forgets all spans that overlap `range`, which may now have records anywhere.
    public mutating func forget(_ range: KeyRange) { spans.removeAll { $0.overlaps(range) } }

    private func position(of key: UnsafeRawBufferPointer) -> Int? {
        let next = spans.partitioningIndex {
            $0.start.withUnsafeBytes { compareBytes($0, key) } > 0
        }
        return next > 0 && spans[next - 1].contains(key) ? next - 1 : nil
    }
}
