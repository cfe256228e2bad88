import KVBase

/// Merges the records of backup pages (full copies of key ranges) with later changes, in key order.
public struct StateMerge {
    private let changes: [RecordChange]
    private var next = 0

    /// `changes` has the newest change of each key, in key order; see `NewestChanges`.
    public init(_ changes: [RecordChange]) { self.changes = changes }

    /// Calls `emit` for each changed record up to and including `key`, the next key in the backup page; deletions are
    /// skipped. Returns true if `key` has no change, so that the page's record is still valid.
    public mutating func advance(to key: UnsafeRawBufferPointer, _ emit: (RecordChange) -> Void)
        -> Bool
    {
        while next < changes.count {
            let order = changes[next].key.withUnsafeBytes { compareBytes($0, key) }
            guard order <= 0 else { break }
            if changes[next].record != nil { emit(changes[next]) }
            next += 1
            if order == 0 { return false }
        }
        return true
    }

    /// Emits the remaining changes once the pages are exhausted.
    public mutating func finish(_ emit: (RecordChange) -> Void) {
        for change in changes[next...] where change.record != nil { emit(change) }
        next = changes.count
    }
}
