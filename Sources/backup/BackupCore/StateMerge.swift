// Puts the records of pages and what changed since together.

import KVBase

/// Gives the records of a state in order of keys.
public struct StateMerge {
    private let changes: [RecordChange]
    private var next = 0

    /// `changes`: those that count, in order of keys, one for each (`NewestChanges`).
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

    /// No page has another record.
    public mutating func finish(_ emit: (RecordChange) -> Void) {
        for change in changes[next...] where change.record != nil { emit(change) }
        next = changes.count
    }
}
