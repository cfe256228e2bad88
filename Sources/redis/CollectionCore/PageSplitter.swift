// Splits the pages of a tree that have outgrown `Page.bytesMax`.

import KVBase

struct PageSplitter {
    /// Where in the tree an element was added. Growth at an end is likely to continue there, so such a split fills the
    /// other pages completely instead of dividing evenly.
    enum Growth { case atStart, inside, atEnd }

    private let pages: PageCache
    private let growth: Growth

    init(_ pages: PageCache, _ growth: Growth) {
        self.pages = pages
        self.growth = growth
    }

    /// Splits oversized pages from `start` up to the root, along the path of the latest descent.
    func splitUpwards(from start: Page) throws(DatabaseError) {
        guard pages.allowsPages else { return }
        var page = start
        while page.size > Page.bytesMax {
            if let parent = page.parent {
                try split(page, at: parent.slot(at: page.offsetInParent), of: parent)
                page = parent
            } else {
                try pushDown(root: page)
            }
        }
    }

    /// Moves the root's entries to a new child page, and splits that if possible. Even entries that cannot be split are
    /// moved, so that the key's record stays small whatever the size of the elements.
    private func pushDown(root: Page) throws(DatabaseError) {
        guard root.level < .max else { throw .corruptCollection("its tree is too deep") }
        let count = try elementCount(root.slots()[...], of: root)
        let (page, number) = try pages.allocate(level: root.level, entries: root.entries)
        let entry = Page.entry(key: [], child: Page.Child(number: number, count: count))
        root.reset(level: root.level + 1, entries: entry[...])
        try split(page, at: root.slot(at: Page.firstOffset), of: root)
    }

    private func split(_ page: Page, at slot: Page.Slot, of parent: Page) throws(DatabaseError) {
        let slots = try page.slots()
        // Branches with long separators must still fan out.
        guard slots.count >= (page.isLeaf ? 2 : 4) else { return }
        let cuts = cuts(slots, entriesMin: page.isLeaf ? 1 : 2, size: page.size)
        guard let firstCut = cuts.first else { return }

        var first = try parent.child(slot)
        first.count = try elementCount(slots[..<firstCut], of: page)
        var entries = Page.entry(key: parent.key(slot), child: first)
        for (start, end) in zip(cuts, cuts.dropFirst() + [slots.count]) {
            let (piece, number) = try pages.allocate(
                level: page.level, entries: page.bytes[slots[start].start..<slots[end - 1].end])
            let separator =
                page.isLeaf
                ? Self.separator(page.key(slots[start - 1]), page.key(slots[start]))
                : try piece.exchangeFirstKey(for: [])
            let count = try elementCount(slots[start..<end], of: page)
            entries += Page.entry(key: separator, child: Page.Child(number: number, count: count))
        }
        page.replace(slots[firstCut].start..<page.size, with: [])
        parent.replace(slot.range, with: entries[...])
    }

    /// Returns, in ascending order, the indexes of the entries that begin a new page when a page of `size` bytes is
    /// split.
    private func cuts(_ slots: [Page.Slot], entriesMin: Int, size: Int) -> [Int] {
        let pieceCount = (size + Page.bytesMax - 1) / Page.bytesMax
        let target = growth == .inside ? size / pieceCount + 1 : Page.bytesMax
        var cuts: [Int] = []
        var (pieceSize, entryCount) = (Page.firstOffset, 0)
        for step in slots.indices {
            let index = growth == .atStart ? slots.count - 1 - step : step
            let entrySize = slots[index].range.count
            if entryCount >= entriesMin,
                pieceSize >= target || pieceSize + entrySize > Page.bytesMax
            {
                cuts.append(growth == .atStart ? index + 1 : index)
                (pieceSize, entryCount) = (Page.firstOffset, 0)
            }
            pieceSize += entrySize
            entryCount += 1
        }
        return growth == .atStart ? cuts.reversed() : cuts
    }

    private func elementCount(_ slots: ArraySlice<Page.Slot>, of page: Page) throws(DatabaseError)
        -> Int
    {
        guard !page.isLeaf else { return slots.count }
        var count = 0
        for slot in slots { count += try page.child(slot).count }
        return count
    }

    /// The shortest prefix of `right` that sorts after `left`.
    private static func separator(_ left: ByteSlice, _ right: ByteSlice) -> ByteSlice {
        right.prefix(commonByteCount(left, right) + 1)
    }
}
