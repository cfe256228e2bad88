import KVBase

/// A scan that merges recent in-memory writes with the on-disk store below them. The store may already contain those
/// writes, which changes no result.
struct LayeredScan {
    /// The layers of recent writes, newest first.
    let layers: [FrozenWrites]
    let deletedMax: Int

    /// The key of the first record found; nil if there was none. `deletedBeforeFirst` counts the tombstones skipped
    /// before it.
    private(set) var first: Bytes?
    private(set) var deletedBeforeFirst = 0
    /// The last key examined if the scan gave up after about `deletedMax` tombstones; otherwise nil.
    private(set) var stop: Bytes?

    init(_ layers: [FrozenWrites], passing deletedMax: Int = .max) {
        self.layers = layers
        self.deletedMax = deletedMax
    }

    mutating func run(
        _ base: any BaseReader, from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        var scan = self
        try base.withCursor(to: to, passing: deletedMax) { (cursor) throws(DatabaseError) in
            try scan.run(cursor, from: from, to: to, body)
        }
        self = scan
    }

    private mutating func run(
        _ base: any BaseCursor, from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        let recent = RecentCursor(layers, from: from)
        var deleted = 0
        defer { if first == nil { deletedBeforeFirst = deleted + base.deletedCount } }
        /// Passes a record to the caller. Returns false if the scan ends here.
        func emit(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
            if first == nil {
                first = Bytes(key)
                deletedBeforeFirst = deleted + base.deletedCount
            }
            return body(key, value)
        }
        try base.seek(from)
        while true {
            let order =
                !recent.isValid ? 1 : !base.isValid ? -1 : compareBytes(recent.key, base.key)
            guard order <= 0 || base.isValid else { break }
            let key = order <= 0 ? recent.key : base.key
            if let to, compareBytes(key, to) >= 0 { break }
            if order > 0 {
                if let range = recent.deletedRange(around: key), let end = range.end {
                    deleted += 1
                    guard deleted < deletedMax else {
                        stop = Bytes(key)
                        return
                    }
                    try end.withRawBytes { (end) throws(DatabaseError) in try base.seek(end) }
                    continue
                }
                guard emit(key, base.value) else { return }
            } else {
                // The store gave up before this key, so the records in between are unknown.
                if let stop = base.stop, compareBytes(stop, key) < 0 { break }
                if let value = recent.value {
                    guard emit(key, value) else { return }
                } else {
                    deleted += 1
                }
            }
            // The store's tombstone count applies only if this key was the store's, since its cursor is otherwise
            // further ahead.
            if deleted >= deletedMax || (order >= 0 && base.deletedCount >= deletedMax) {
                stop = Bytes(key)
                return
            }
            if order >= 0 { try base.next() }
            if order <= 0 { recent.next() }
        }
        stop = base.stop
    }
}
