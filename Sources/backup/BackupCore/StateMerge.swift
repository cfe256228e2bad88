// Merges the records of pages with the changes made since.

import KVBase

/// Merges changes with the records of pages, in key order.
public struct StateMerge {
    private let changes: [RecordChange]
    private var next = 0

    /// `changes` has the newest change of each key, in key order; see `NewestChanges`.
    public init(_ changes: [RecordChange]) { self.changes = changes }

    /// Emits the changes up to the key of a page's next record. Returns whether that record is unchanged, and so follows them.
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
