extension Array {
    /// Returns the index of the first element that satisfies the predicate, or `count`. Precondition: all later ones do too.
    @inlinable public func partitioningIndex(where belongsAfter: (Element) -> Bool) -> Int {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if belongsAfter(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
