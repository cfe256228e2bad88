// Removes a range of elements from a tree, and frees or merges the pages that this empties.

import KVBase

struct PageTrimmer {
    /// A page below this size in bytes is merged with a neighbor, if both fit into one.
    private static let underfullBytes = Page.bytesMax / 4
    /// A root's only child replaces the root if it has at most this many bytes. The margin below `Page.bytesMax` keeps
    /// alternating pushes and pops from moving the entries between root and child each time.
    private static let liftedBytesMax = Page.bytesMax * 3 / 4

    private let pages: PageCache
    private let merges: Bool

    init(_ pages: PageCache, merges: Bool) {
        self.pages = pages
        self.merges = merges
    }

    func remove(_ range: Range<Int>, fromRoot root: Page) throws(DatabaseError) {
        try remove(range, from: root)
        if root.entries.isEmpty, !root.isLeaf { root.reset(level: 0, entries: []) }
        while !root.isLeaf {
            let first = try root.slot(at: Page.firstOffset)
            guard first.end == root.size else { return }
            let child = try pages.child(first, of: root)
            guard child.size <= Self.liftedBytesMax else { return }
            try pages.free(root.child(first).number)
            root.reset(level: child.level, entries: child.entries)
        }
    }

    /// Removes the elements in `range`, which is relative to the first element below `page`.
    private func remove(_ range: Range<Int>, from page: Page) throws(DatabaseError) {
        guard !page.isLeaf else {
            let start = try page.skip(range.lowerBound)
            return page.replace(start..<(try page.skip(range.count, from: start)), with: [])
        }
        var (slot, before) = try page.child(holding: range.lowerBound)
        // The byte range of the entries of the children that are removed entirely; they are adjacent.
        var dropped: Range<Int>?
        var underfull: [UInt32] = []
        while true {
            let child = try page.child(slot)
            let part = range.clamped(to: before..<before + child.count)
            if part.count == child.count {
                try free(slot, of: page)
                dropped = (dropped?.lowerBound ?? slot.start)..<slot.end
            } else {
                let below = try pages.child(slot, of: page)
                try remove(part.lowerBound - before..<part.upperBound - before, from: below)
                try page.addToCount(at: slot.start, -part.count)
                if merges, below.size < Self.underfullBytes { underfull.append(child.number) }
            }
            before += child.count
            guard before < range.upperBound else { break }
            slot = try page.slot(at: slot.end)
        }
        if let dropped {
            page.replace(dropped, with: [])
            if !page.entries.isEmpty { try page.exchangeFirstKey(for: []) }
        }
        for number in underfull { try mergeChild(number, of: page) }
    }

    private func free(_ slot: Page.Slot, of parent: Page) throws(DatabaseError) {
        if parent.level > 1 {
            let branch = try pages.child(slot, of: parent)
            for slot in try branch.slots() { try free(slot, of: branch) }
        }
        try pages.free(parent.child(slot).number)
    }

    private func mergeChild(_ number: UInt32, of parent: Page) throws(DatabaseError) {
        let slots = try parent.slots()
        for index in slots.indices where try parent.child(slots[index]).number == number {
            if index > 0, try merge(slots[index - 1], slots[index], of: parent) { return }
            if index + 1 < slots.count { _ = try merge(slots[index], slots[index + 1], of: parent) }
            return
        }
    }

    /// Merges two neighboring pages. Returns false if they do not fit into one.
    private func merge(_ leftSlot: Page.Slot, _ rightSlot: Page.Slot, of parent: Page)
        throws(DatabaseError) -> Bool
    {
        let left = try pages.child(leftSlot, of: parent)
        let right = try pages.child(rightSlot, of: parent)
        let separator = left.isLeaf ? [] : parent.key(rightSlot)
        guard left.size + right.size + separator.count <= Page.bytesMax else { return false }
        if !right.isLeaf { try right.exchangeFirstKey(for: separator) }
        left.replace(left.size..<left.size, with: right.entries)
        let gone = try parent.child(rightSlot)
        try pages.free(gone.number)
        try parent.addToCount(at: leftSlot.start, gone.count)
        parent.replace(rightSlot.range, with: [])
        return true
    }
}
