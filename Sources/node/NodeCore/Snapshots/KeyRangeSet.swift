// A set of keys that consists of ranges.

import KVBase

public struct KeyRangeSet: Hashable, Sendable {
    /// The bounds of the ranges in strictly ascending order, with starts and ends alternating.
    private var bounds: [Bytes] = []

    /// Creates the union of `ranges`, which may overlap and come in any order. Precondition: every range has an end.
    public init(_ ranges: [KeyRange] = []) {
        for range in ranges.sorted(by: { compareBytes($0.start, $1.start) < 0 })
        where !range.isEmpty {
            guard let end = range.end else {
                preconditionFailure("internal error: a key range has no upper bound")
            }
            guard let last = bounds.last, compareBytes(range.start, last) <= 0 else {
                bounds += [range.start, end]
                continue
            }
            if compareBytes(last, end) < 0 { bounds[bounds.count - 1] = end }
        }
    }

    public var isEmpty: Bool { bounds.isEmpty }

    /// The ranges, disjoint and in ascending order.
    public var ranges: [KeyRange] {
        stride(from: 0, to: bounds.count, by: 2).map {
            KeyRange(start: bounds[$0], end: bounds[$0 + 1])
        }
    }

    public func contains(_ key: UnsafeRawBufferPointer) -> Bool {
        var (low, high) = (0, bounds.count)
        while low < high {
            let middle = (low + high) / 2
            let isBelow = bounds[middle].withUnsafeBytes { compareBytes(key, $0) < 0 }
            if isBelow { high = middle } else { low = middle + 1 }
        }
        return low % 2 == 1
    }

    public func union(_ other: Self) -> Self { combined(with: other) { $0 || $1 } }
    public func intersection(_ other: Self) -> Self { combined(with: other) { $0 && $1 } }
    public func subtracting(_ other: Self) -> Self { combined(with: other) { $0 && !$1 } }

    /// The set itself, or one range that covers it if its encoding would exceed `bytesMax`.
    public func coarsened(toFit bytesMax: Int) -> Self {
        guard bounds.reduce(0, { $0 + 4 + $1.count }) > bytesMax else { return self }
        return Self([KeyRange(start: bounds[0], end: bounds.last)])
    }

    private func combined(with other: Self, _ includes: (Bool, Bool) -> Bool) -> Self {
        var result = Self()
        var (left, right) = (0, 0)
        while left < bounds.count || right < other.bounds.count {
            var order = left == bounds.count ? 1 : -1
            if left < bounds.count, right < other.bounds.count {
                order = compareBytes(bounds[left], other.bounds[right])
            }
            let bound = order <= 0 ? bounds[left] : other.bounds[right]
            if order <= 0 { left += 1 }
            if order >= 0 { right += 1 }
            let wasIncluded = result.bounds.count % 2 == 1
            if includes(left % 2 == 1, right % 2 == 1) != wasIncluded {
                result.bounds.append(bound)
            }
        }
        return result
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: bounds) { writer, bound in writer.write(bound) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let read = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readBytes()
        }
        guard read.count % 2 == 0,
            zip(read, read.dropFirst()).allSatisfy({ compareBytes($0, $1) < 0 })
        else {
            throw DatabaseError(
                .malformed,
                "corrupt snapshot metadata: its key ranges are unsorted, overlapping or incomplete")
        }
        bounds = read
    }
}
