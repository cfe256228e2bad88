// Reads what is left of a damaged collection.
//
// It follows every reference that leads to a page of the right level, and ignores counts. Pages that nothing refers to
// are not read, because they may have been freed long ago.

import KVBase
import ValueCore

/// Yields the readable elements of a damaged collection: first from its primary tree, and then from the secondary tree
/// of a sorted set (members by score) or stream (consumer groups). The pages may be of different ages, so the result
/// need not be a state that the collection ever had.
public struct CollectionSalvage {
    public struct Finding: Hashable, Sendable {
        public var element: CollectionElement
        /// Whether the element was found outside its proper place in the tree, or only in a sorted set's score index.
        /// If so, any other copy of the same member or ID takes precedence.
        public var isFallback: Bool
    }

    /// A page on the path to the next leaf.
    private struct Frame {
        var page: Page
        var slots: [Page.Slot]
        var lowerBound: ByteSlice
        var upperBound: ByteSlice?
        /// The index of the child to visit next.
        var index = 0
    }

    private let header: CollectionHeader
    private let roots: [ByteSlice]
    private var treeIndex = 0
    private var path: [Frame] = []
    /// When resuming, the child index at which to continue on each level, as a stack with the root's on top.
    private var resumedIndexes: [Int]
    private var visited = VisitedPages()

    /// Starts reading `value`, which must be a collection, or resumes at the `position` of an earlier salvage of the
    /// same value. Throws if the key's record itself is invalid.
    public init(_ value: NewValue, from position: [UInt32] = []) throws(DatabaseError) {
        header = try CollectionHeader(value)
        let second = value.kind == .sortedSet || value.kind == .stream ? header.secondary : nil
        roots = [header.primary.root] + (second.map { [$0.root] } ?? [])
        treeIndex = Int(position.first ?? 0)
        resumedIndexes = position.dropFirst().reversed().map(Int.init)
    }

    /// The position at which a later salvage can resume: the index of the tree, then the index of a child on each
    /// level. Nil once all trees are read.
    public var position: [UInt32]? {
        guard treeIndex < roots.count else { return nil }
        return ([treeIndex] + path.map(\.index) + resumedIndexes.reversed()).map(UInt32.init)
    }

    /// Reads at most one page, and returns its elements if it is a leaf, and otherwise an empty array. Returns nil once
    /// all trees are read.
    public mutating func step(reading read: PageReader) throws(DatabaseError) -> [Finding]? {
        guard treeIndex < roots.count else { return nil }
        guard let parent = path.last else {
            return enter(Bytes(roots[treeIndex]), lowerBound: [], upperBound: nil)
        }
        guard parent.index < parent.slots.count else {
            path.removeLast()
            return skipToNextPage()
        }
        let (page, slot) = (parent.page, parent.slots[parent.index])
        guard header.owner != 0, let child = try? page.child(slot),
            let content = try read(PageID(owner: header.owner, number: child.number)),
            content.first == page.level - 1, visited.insert(child.number)
        else { return skipToNextPage() }
        let next = parent.slots.dropFirst(parent.index + 1).first
        return enter(
            content, lowerBound: parent.index == 0 ? parent.lowerBound : page.key(slot),
            upperBound: next.map(page.key) ?? parent.upperBound)
    }

    private mutating func enter(_ content: Bytes, lowerBound: ByteSlice, upperBound: ByteSlice?)
        -> [Finding]
    {
        guard let page = try? Page(number: nil, stored: content) else { return skipToNextPage() }
        var frame = Frame(page: page, slots: [], lowerBound: lowerBound, upperBound: upperBound)
        // The entries before an invalid one are still readable.
        while let slot = try? page.slot(at: frame.slots.last?.end ?? Page.firstOffset) {
            frame.slots.append(slot)
        }
        guard page.isLeaf else {
            frame.index = resumedIndexes.popLast() ?? 0
            path.append(frame)
            return []
        }
        return frame.slots.compactMap { finding(at: $0, in: frame) } + skipToNextPage()
    }

    /// Advances to the parent's next child, or to the next tree. Returns an empty array, for callers to return.
    private mutating func skipToNextPage() -> [Finding] {
        resumedIndexes = []
        if path.isEmpty { treeIndex += 1 } else { path[path.count - 1].index += 1 }
        return []
    }

    private func finding(at slot: Page.Slot, in leaf: Frame) -> Finding? {
        let entry = CountedTree.Entry(key: leaf.page.key(slot), value: leaf.page.value(slot))
        guard treeIndex == 0 || header.kind == .stream else {
            guard entry.value.isEmpty, let score = try? StoredSortedSet.score(entry.key) else {
                return nil
            }
            let member = ScoredMember(entry.key.dropFirst(8), score)
            return Finding(element: .scoredMember(member), isFallback: true)
        }
        // A page from before a split still has the elements that moved to its neighbor.
        let isInBounds =
            !entry.key.sorts(before: leaf.lowerBound)
            && leaf.upperBound.map(entry.key.sorts(before:)) ?? true
        let element =
            treeIndex == 0
            ? CollectionElement(entry, of: header.kind)
            : (try? GroupRecord(entry)).map(CollectionElement.groupRecord)
        return element.map {
            Finding(element: $0, isFallback: header.kind != .list && !isInBounds)
        }
    }
}
