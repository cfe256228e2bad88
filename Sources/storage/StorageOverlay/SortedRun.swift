import KVBase

/// An immutable array of the newest record of each key, in key order. The records' memory belongs to the run's creator.
final class SortedRun: @unchecked Sendable {
    /// The most records in a run. Sorting this many takes at most a millisecond or two.
    static let recordsMax = 8_192

    private let records: UnsafeMutableBufferPointer<RecentRecord>
    let count: Int

    private init(capacity: Int, _ fill: (UnsafeMutableBufferPointer<RecentRecord>) -> Int) {
        records = .allocate(capacity: capacity)
        count = fill(records)
    }

    deinit { records.deallocate() }

    convenience init(sorting unsorted: [RecentRecord]) {
        self.init(capacity: unsorted.count) { records in
            var sorter = RecordSorter(unsorted.count, target: records)
            return sorter.sort(unsorted)
        }
    }

    /// Merges two runs. If both have a key, the newer record wins.
    convenience init(merging left: SortedRun, _ right: SortedRun) {
        self.init(capacity: left.count + right.count) { records in
            var count = 0
            var (a, aEnd) = (left.start, left.end)
            var (b, bEnd) = (right.start, right.end)
            while a < aEnd, b < bEnd {
                let order = compareBytes(a.pointee.key, b.pointee.key)
                let prefersLeft = order < 0 || (order == 0 && a.pointee.order > b.pointee.order)
                (records.baseAddress! + count).initialize(to: prefersLeft ? a.pointee : b.pointee)
                count += 1
                if order <= 0 { a += 1 }
                if order >= 0 { b += 1 }
            }
            if a == aEnd { (a, aEnd) = (b, bEnd) }
            (records.baseAddress! + count).initialize(from: a, count: aEnd - a)
            return count + (aEnd - a)
        }
    }

    var start: UnsafePointer<RecentRecord> { UnsafePointer(records.baseAddress!) }
    var end: UnsafePointer<RecentRecord> { start + count }

    /// The first record whose key is not below `key`.
    func lowerBound(_ key: UnsafeRawBufferPointer) -> UnsafePointer<RecentRecord> {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if compareBytes(records[middle].key, key) < 0 {
                low = middle + 1
            } else {
                high = middle
            }
        }
        return start + low
    }
}

/// Sorts records by comparing eight bytes of their keys at a time. It keeps those bytes in an array beside the record
/// pointers, so that most comparisons read no record.
private struct RecordSorter {
    private struct Entry {
        /// The key's bytes at the current depth, padded with zeros.
        var word: UInt64 = 0
        /// The number of key bytes from the offset that is being sorted on, or 9 if there are more than `word` holds.
        var left: UInt64 = 0
        var record: RecentRecord

        mutating func read(at depth: Int) {
            let key = record.key
            let left = key.count - depth
            self.left = UInt64(min(left, 9))
            if left >= 8 {
                word = UInt64(bigEndian: key.loadUnaligned(fromByteOffset: depth, as: UInt64.self))
            } else {
                word = 0
                for index in 0..<left {
                    word |= UInt64(key[depth + index]) << UInt64(56 - 8 * index)
                }
            }
        }

        static func isBefore(_ a: Entry, _ b: Entry) -> Bool {
            if a.word != b.word { return a.word < b.word }
            if a.left != b.left { return a.left < b.left }
            return a.record.order > b.record.order
        }

        static func isWhollyBefore(_ a: Entry, _ b: Entry) -> Bool {
            let order = compareBytes(a.record.key, b.record.key)
            return order < 0 || (order == 0 && a.record.order > b.record.order)
        }
    }

    /// The most 8-byte words of a key that are compared one at a time. Keys with a longer common prefix are compared
    /// whole.
    private static let wordsMax = 16

    private let target: UnsafeMutablePointer<RecentRecord>
    private var count = 0

    init(_ capacity: Int, target: UnsafeMutableBufferPointer<RecentRecord>) {
        self.target = target.baseAddress!
    }

    /// Writes the newest of `records` for each key to `target`, in key order, and returns the number of distinct keys.
    mutating func sort(_ records: [RecentRecord]) -> Int {
        var entries = records.map { Entry(record: $0) }
        entries.withUnsafeMutableBufferPointer { sort($0, word: 0) }
        return count
    }

    private mutating func sort(_ unsorted: UnsafeMutableBufferPointer<Entry>, word: Int) {
        var entries = unsorted
        guard word < Self.wordsMax else {
            entries.sort(by: Entry.isWhollyBefore)
            for (index, entry) in entries.enumerated()
            where index == 0 || compareBytes(entries[index - 1].record.key, entry.record.key) != 0 {
                emit(entry)
            }
            return
        }
        for index in entries.indices { entries[index].read(at: 8 * word) }
        entries.sort { Entry.isBefore($0, $1) }
        var start = 0
        while start < entries.count {
            let first = entries[start]
            var end = start + 1
            while end < entries.count, entries[end].word == first.word,
                entries[end].left == first.left
            {
                end += 1
            }
            if end - start > 1, first.left > 8 {
                sort(UnsafeMutableBufferPointer(rebasing: entries[start..<end]), word: word + 1)
            } else {
                // They have the same key, and the newest is in front.
                emit(first)
            }
            start = end
        }
    }

    private mutating func emit(_ entry: Entry) {
        (target + count).initialize(to: entry.record)
        count += 1
    }
}
