// What one evaluation lacked during a shard move, and how much is read ahead for the next.

import KVBase

struct RecordMisses {
    /// The most bytes of the keys that one evaluation asks for.
    private static let keyBytesMax = 1 << 20
    private static let keyOverheadBytes = 48
    /// The bytes added to `readBytes` for each lookup, besides the size of the record.
    private static let lookupBytes = 1_024

    /// Routed keys that the shard's former owner must be asked about.
    private(set) var keys: [Bytes] = []
    /// The routed keys of the first pages of collections that the evaluation did not reach.
    private(set) var expectedPages: [Bytes] = []
    /// The bytes that the evaluation has read, plus an overhead per lookup: the work lost if it is discarded.
    private(set) var readBytes = 0
    private var keyBytes = 0

    mutating func didRead(byteCount: Int) { readBytes += Self.lookupBytes + byteCount }

    mutating func add(_ routedKey: Bytes) {
        if reserve(routedKey) { keys.append(routedKey) }
    }

    mutating func expect(firstPage routedKey: Bytes) {
        if reserve(routedKey) { expectedPages.append(routedKey) }
    }

    private mutating func reserve(_ routedKey: Bytes) -> Bool {
        guard keyBytes < Self.keyBytesMax else { return false }
        keyBytes += routedKey.count + Self.keyOverheadBytes
        return true
    }
}

/// Sizes one program's read-ahead during a shard move. Each discarded evaluation reads ahead as much as it had read, so
/// the discarded work is proportional to the transfer, and a program that reads little fetches little.
struct PageReadAheadBudget {
    private static let bytesRange = (64 << 10)...(8 << 20)

    /// The read-ahead bytes that the program has left. The initial amount covers the largest range that it may read;
    /// for scattered reads, more would only fill the cache.
    private var remaining = FormerRecords.programBytesMax
    private var lastReadBytes = 0

    /// Returns the bytes to read ahead in each direction after an evaluation with these misses, and deducts them from
    /// the budget.
    mutating func take(after misses: RecordMisses) -> Int {
        // An evaluation that gets much less far than the last one has lost its records from the cache.
        if misses.readBytes < lastReadBytes / 2 { remaining = FormerRecords.programBytesMax }
        lastReadBytes = misses.readBytes
        let bytes = max(
            Self.bytesRange.lowerBound, min(misses.readBytes, remaining, Self.bytesRange.upperBound)
        )
        remaining -= bytes
        return bytes
    }
}
