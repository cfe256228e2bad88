import KVBase
import ValueCore

/// A page of consecutive keys of a shard. Internal keys (`ReservedKey`) are left out.
public struct KeyPage: Sendable {
    public struct Entry: Equatable, Sendable {
        public var key: Bytes
        public var kind: ValueKind
        public var deadline: Timestamp

        public init(key: Bytes, kind: ValueKind, deadline: Timestamp) {
            self.key = key
            self.kind = kind
            self.deadline = deadline
        }
    }

    /// All keys from the start of the requested range up to `next`, in order, including expired ones. May be empty.
    public var entries: [Entry]
    /// The key at which the next page starts, always above the start of the requested range; nil if this page reaches
    /// the end of the range.
    public var next: Bytes?

    public init(entries: [Entry], next: Bytes?) {
        self.entries = entries
        self.next = next
    }
}

extension RandomAccessCollection {
    /// The elements whose keys are in `range`. Precondition: the collection is sorted by `key`.
    public func elements(in range: KeyRange, by key: (Element) -> Bytes) -> SubSequence {
        func firstIndex(from bound: Bytes, notBefore start: Index) -> Index {
            var (low, high) = (start, endIndex)
            while low < high {
                let middle = index(low, offsetBy: distance(from: low, to: high) / 2)
                if compareBytes(key(self[middle]), bound) < 0 {
                    low = index(after: middle)
                } else {
                    high = middle
                }
            }
            return low
        }
        let start = firstIndex(from: range.start, notBefore: startIndex)
        return self[start..<(range.end.map { firstIndex(from: $0, notBefore: start) } ?? endIndex)]
    }
}
