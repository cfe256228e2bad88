// A B+ tree that finds an element by key or by position. All keys of a list are empty.

import KVBase

final class CountedTree {
    struct Entry {
        var key: ByteSlice
        var value: ByteSlice
    }

    /// A position in a leaf. It is valid only until the next call on its tree, but may be passed to that call.
    struct Cursor {
        fileprivate var leaf: Page
        fileprivate var offset: Int
        /// The number of elements in the whole tree that precede the cursor.
        fileprivate(set) var position: Int
        /// Whether the element at the cursor has the key that was passed to `seek`.
        fileprivate(set) var isMatch = false

        func entry() throws(DatabaseError) -> Entry {
            let slot = try leaf.slot(at: offset)
            return Entry(key: leaf.key(slot), value: leaf.value(slot))
        }
    }

    /// An iterator over a range of entries, which reads one leaf at a time. The tree must not change meanwhile.
    struct Entries {
        fileprivate let tree: CountedTree
        fileprivate var unread: Range<Int>
        fileprivate let isReversed: Bool
        fileprivate var leaf: Page
        /// A stack of the slots to visit, with the next one last.
        fileprivate var slots: [Page.Slot] = []

        mutating func next() throws(DatabaseError) -> Entry? {
            if slots.isEmpty, !unread.isEmpty { try readLeaf() }
            return slots.popLast().map { Entry(key: leaf.key($0), value: leaf.value($0)) }
        }

        private mutating func readLeaf() throws(DatabaseError) {
            let wanted = isReversed ? unread.upperBound - 1 : unread.lowerBound
            let start: Int
            (leaf, start) = try tree.leaf(holding: wanted, keepsLeaf: unread.count == 1)
            var position = max(start, unread.lowerBound)
            var offset = try leaf.skip(position - start)
            while position < unread.upperBound, offset < leaf.size {
                let slot = try leaf.slot(at: offset)
                slots.append(slot)
                (position, offset) = (position + 1, slot.end)
            }
            guard position > wanted else { throw .corruptCollection("a leaf lacks elements") }
            try tree.pages.store.reserve(slots.count * CountedTree.visitedElementBytes)
            if isReversed {
                unread = unread.dropLast(slots.count)
            } else {
                unread = unread.dropFirst(slots.count)
                slots.reverse()
            }
        }
    }

    /// The bytes of memory reserved for each element that a command visits, since it may keep the elements to sort or
    /// combine them.
    private static let visitedElementBytes = 96

    let root: Page
    private(set) var count: Int
    private let pages: PageCache

    init(_ pages: PageCache) {
        self.pages = pages
        root = Page(number: nil, level: 0)
        count = 0
    }

    init(_ pages: PageCache, root: ByteSlice, count: Int) throws(DatabaseError) {
        guard count <= CollectionLimits.elementsMax else {
            throw .corruptCollection("its count is invalid")
        }
        self.pages = pages
        self.count = count
        var bytes = Bytes()
        // Room for a typical insertion.
        bytes.reserveCapacity(root.count + 64)
        bytes += root
        self.root = try Page(number: nil, stored: bytes)
    }

    // MARK: Reading

    /// Returns a cursor at the first element whose key is not below `key`, which is also where `key` would be inserted.
    func seek(_ key: ByteSlice) throws(DatabaseError) -> Cursor {
        try pages.store.checkTime()
        var (page, position) = (root, 0)
        while !page.isLeaf {
            let (slot, before) = try page.child(covering: key)
            page = try pages.child(slot, of: page)
            position += before
        }
        let (offset, index, isMatch) = try page.entry(notBelow: key)
        guard position + index + (isMatch ? 1 : 0) <= count else {
            throw .corruptCollection("it has more elements than it counts")
        }
        return Cursor(leaf: page, offset: offset, position: position + index, isMatch: isMatch)
    }

    /// Returns a cursor at the element with this index, or at the end. Precondition: `position` is in `0...count`.
    func seek(position: Int) throws(DatabaseError) -> Cursor {
        let (leaf, start) = try leaf(holding: position, keepsLeaf: true)
        let offset = position == count ? leaf.size : try leaf.skip(position - start)
        return Cursor(leaf: leaf, offset: offset, position: position)
    }

    func value(of key: ByteSlice) throws(DatabaseError) -> ByteSlice? {
        let cursor = try seek(key)
        return cursor.isMatch ? try cursor.entry().value : nil
    }

    func entries(_ range: Range<Int>? = nil, reversed: Bool = false) -> Entries {
        Entries(tree: self, unread: range ?? 0..<count, isReversed: reversed, leaf: root)
    }

    private func leaf(holding position: Int, keepsLeaf: Bool) throws(DatabaseError) -> (
        leaf: Page, start: Int
    ) {
        try pages.store.checkTime()
        var (page, start) = (root, 0)
        while !page.isLeaf {
            let (slot, before) = try page.child(holding: position - start)
            page = try pages.child(slot, of: page, keepsLeaf: keepsLeaf)
            start += before
        }
        return (page, start)
    }

    // MARK: Changing

    func insert(key: ByteSlice, value: ByteSlice, at cursor: Cursor) throws(DatabaseError) {
        guard count < CollectionLimits.elementsMax else {
            throw DatabaseError(
                .tooLarge, "collection too large: it has \(count) elements, the most allowed")
        }
        try pages.store.reserve(key.count + value.count)
        let growth: PageSplitter.Growth =
            cursor.position == count ? .atEnd : cursor.position == 0 ? .atStart : .inside
        cursor.leaf.replace(cursor.offset..<cursor.offset, withKey: key, value: value)
        count += 1
        var page = cursor.leaf
        while let parent = page.parent {
            try parent.addToCount(at: page.offsetInParent, 1)
            page = parent
        }
        try PageSplitter(pages, growth).splitUpwards(from: cursor.leaf)
    }

    /// Inserts an entry in key order. Precondition: the key is not in the tree.
    func insert(key: ByteSlice, value: ByteSlice = []) throws(DatabaseError) {
        try insert(key: key, value: value, at: seek(key))
    }

    func setValue(_ value: ByteSlice, at cursor: Cursor) throws(DatabaseError) {
        let slot = try cursor.leaf.slot(at: cursor.offset)
        cursor.leaf.replace(slot.range, withKey: cursor.leaf.key(slot), value: value)
        try PageSplitter(pages, .inside).splitUpwards(from: cursor.leaf)
    }

    /// Removes the elements at the positions in `range`, which must lie within `0..<count`. Leaves that are wholly in
    /// the range are freed without being read.
    func remove(_ range: Range<Int>) throws(DatabaseError) {
        guard !range.isEmpty else { return }
        try pages.store.checkTime()
        // A page at either end is about to be emptied or refilled, so merging it would be wasted.
        let isInside = range.lowerBound > 0 && range.upperBound < count
        try PageTrimmer(pages, merges: isInside).remove(range, fromRoot: root)
        count -= range.count
        try PageSplitter(pages, .inside).splitUpwards(from: root)
    }

    func remove(at position: Int) throws(DatabaseError) { try remove(position..<position + 1) }

    /// Removes `key`, which must exist because another entry of the collection refers to it. Throws a corruption error
    /// if it is missing.
    func remove(existing key: ByteSlice) throws(DatabaseError) {
        try remove(at: position(ofExisting: key))
    }

    func position(ofExisting key: ByteSlice) throws(DatabaseError) -> Int {
        let cursor = try seek(key)
        guard cursor.isMatch else { throw .corruptCollection("its two trees disagree") }
        return cursor.position
    }
}
