// Binary search in sorted collections.

extension RandomAccessCollection where Index == Int {
    /// Returns the index of the first element that satisfies `predicate`, or `endIndex` if none does.
    /// Precondition: all elements after one that satisfies it do so too.
    @inlinable
    public func partitioningIndex(where predicate: (Element) -> Bool) -> Int {
        var (low, high) = (startIndex, endIndex)
        while low < high {
            let middle = (low + high) / 2
            if predicate(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
