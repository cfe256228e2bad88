import CLMDBExtras
import KVBase
import StorageOverlay

/// Iterates forward over the tree as one commit left it. Keys and values are valid until the
/// next move.
final class TreeCursor: BaseCursor {
    private let tree: Tree
    private var cursor: PageCursor
    private var bucket: Bucket.Reader?
    /// The buffer for the whole key of a record in a bucket: the bucket's name, then the rest.
    private var longKey = UnsafeMutableRawBufferPointer(start: nil, count: 0)
    private var longKeyCount = 0
    private var shortKey = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var isValid = false
    private(set) var value = UnsafeRawBufferPointer(start: nil, count: 0)

    init(_ tree: Tree, _ view: TreeView) {
        self.tree = tree
        cursor = PageCursor(view)
    }

    /// Always 0, because the tree keeps no tombstones.
    var deletedCount: Int { 0 }
    var stop: Bytes? { nil }

    deinit { longKey.deallocate() }

    /// The current key. Precondition: `isValid`.
    var key: UnsafeRawBufferPointer {
        bucket == nil
            ? shortKey
            : UnsafeRawBufferPointer(start: longKey.baseAddress, count: longKeyCount)
    }

    /// Moves to the first record whose key is not below `from`.
    func seek(_ from: UnsafeRawBufferPointer) throws(DatabaseError) {
        try tree.seek(&cursor, to: Bucket.name(of: from))
        // A damaged key may have moved the first record to just before the start.
        if cursor.before.exists { _ = try tree.content(of: cursor.before) }
        try load()
        guard Bucket.isLong(from) else { return }
        // Skip the bucket's records that are below `from`.
        while isValid, compareBytes(key, from) < 0 { try next() }
    }

    func next() throws(DatabaseError) {
        if bucket != nil, try nextInBucket() { return }
        try tree.advance(&cursor)
        try load()
    }

    /// Verifies the LMDB record at the page cursor, and makes it current, or the first record in it if it is a bucket.
    private func load() throws(DatabaseError) {
        while true {
            let record = cursor.record
            bucket = nil
            isValid = record.exists
            guard isValid else { return }
            let content = try tree.content(of: record)
            guard Bucket.isLong(record.name) else {
                shortKey = record.name
                value = content
                return
            }
            bucket = Bucket.Reader(content)
            reserveLongKey(Bucket.nameBytes)
            longKey.copyMemory(from: record.name)
            if try nextInBucket() { return }
            try tree.advance(&cursor)
        }
    }

    private func nextInBucket() throws(DatabaseError) -> Bool {
        guard let record = bucket!.next() else {
            if bucket!.isDamaged {
                throw tree.damage(
                    in: UnsafeRawBufferPointer(rebasing: longKey[..<Bucket.nameBytes]))
            }
            return false
        }
        longKeyCount = Bucket.nameBytes + record.rest.count
        reserveLongKey(longKeyCount)
        UnsafeMutableRawBufferPointer(rebasing: longKey[Bucket.nameBytes...])
            .copyMemory(from: record.rest)
        value = record.value
        return true
    }

    private func reserveLongKey(_ count: Int) {
        guard count > longKey.count else { return }
        let larger = UnsafeMutableRawBufferPointer.allocate(
            byteCount: max(count, 2 * longKey.count), alignment: 16)
        larger.copyMemory(from: UnsafeRawBufferPointer(longKey))
        longKey.deallocate()
        longKey = larger
    }
}
