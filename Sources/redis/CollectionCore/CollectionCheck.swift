// Checks the structure of one collection, a page at a time.
//
// Each page is read once, in key order, and only the branches above it stay in memory. The two trees are compared by
// the sums of the hashes of the keys that the second has and should have, which needs no lookups.

import KVBase
import ValueCore

/// Checks a collection's structure, one page per step. All steps must read the same state of the store. Damaged records
/// never make a step crash.
public struct CollectionCheck: Sendable {
    public enum Verdict: Hashable, Sendable {
        case intact
        case damaged(CollectionDamage)
    }

    public let key: Bytes
    /// The result of the check; nil until it has ended.
    public private(set) var verdict: Verdict?
    private var traversal: Traversal?

    /// Prepares a check of the collection `value`, which is stored at `key`. Precondition: `value.kind.isCollection`.
    public init(_ value: NewValue, key: Bytes) {
        self.key = key
        traversal = try? Traversal(CollectionHeader(value))
        if traversal == nil { verdict = .damaged(.invalidRecord) }
    }

    /// Runs a whole check of the collection `value`, and returns the first damage found; nil if the collection is
    /// intact.
    public static func damage(of value: NewValue, key: Bytes, reading read: PageReader)
        throws(DatabaseError) -> CollectionDamage?
    {
        var check = CollectionCheck(value, key: key)
        while check.verdict == nil { try check.step(reading: read) }
        guard case .damaged(let damage) = check.verdict else { return nil }
        return damage
    }

    /// Checks the next page, and sets `verdict` at the end. If `read` throws, the step can be repeated.
    public mutating func step(reading read: PageReader) throws(DatabaseError) {
        guard verdict == nil else { return }
        let content = try traversal?.nextPage.flatMap(read)
        do throws(CollectionDamage) {
            if try traversal?.advance(with: content, key: key) == false { verdict = .intact }
        } catch {
            verdict = .damaged(error)
        }
    }
}

/// Checks a collection's pages in order: the page that names its key, then its primary tree, then its secondary tree.
private struct Traversal: Sendable {
    private struct Reference: Sendable {
        var child: Page.Child
        var level: UInt8
        /// The lower bound of the child's keys, from its parent's entry; nil for the first child of a branch.
        var separator: ByteSlice?
        var parent: UInt32?
    }

    private enum Visit: Sendable {
        case keyPage
        case root(CollectionHeader.Tree, isPrimary: Bool)
        case page(Reference)
    }

    private let header: CollectionHeader
    private var elements: ElementCheck
    /// A stack of the pages to visit, with the next one last.
    private var pending: [Visit] = []
    private var visited = VisitedPages()
    private var pageCount: Int
    private var isInPrimary = true
    /// The key of the last element visited in the current tree.
    private var lastKey: ByteSlice?
    /// The most recent branch separator key, below which no later element's key may sort.
    private var lowerBound: ByteSlice = []

    init(_ header: CollectionHeader) throws(DatabaseError) {
        self.header = header
        elements = try ElementCheck(header)
        // A versioned hash's stored page count is one too high (`PageCache.retainKeyPage`).
        pageCount = elements.isVersioned ? 1 : 0
        if let second = header.secondary { pending.append(.root(second, isPrimary: false)) }
        pending.append(.root(header.primary, isPrimary: true))
        if header.owner != 0 { pending.append(.keyPage) }
    }

    /// The page whose content the next `advance` needs; nil if that step reads no page.
    var nextPage: PageID? {
        guard header.owner != 0 else { return nil }
        return switch pending.last {
        case .keyPage: PageID(owner: header.owner, number: PageID.keyPageNumber)
        case .page(let reference): PageID(owner: header.owner, number: reference.child.number)
        case .root, nil: nil
        }
    }

    /// Performs the next step of the check. `content` is the content of `nextPage`, or nil if the page is missing or
    /// none is needed. Returns false once everything is checked.
    mutating func advance(with content: Bytes?, key: Bytes) throws(CollectionDamage) -> Bool {
        switch pending.popLast() {
        case .keyPage:
            guard let content else { throw .missingKeyPage }
            guard content == key else { throw .wrongKeyPage }
        case .root(let tree, let isPrimary):
            (isInPrimary, lastKey, lowerBound) = (isPrimary, nil, [])
            guard tree.count <= CollectionLimits.elementsMax else { throw .invalidRecord }
            try visit(Bytes(tree.root), number: nil, count: tree.count)
        case .page(let reference):
            try follow(reference, to: content)
        case nil:
            guard pageCount == header.pageCount else { throw .wrongPageCount }
            try elements.finish()
            return false
        }
        return true
    }

    private mutating func follow(_ reference: Reference, to content: Bytes?)
        throws(CollectionDamage)
    {
        let number = reference.child.number
        guard let content else { throw .missingPage(number) }
        guard number <= header.allocations else { throw .unallocatedPage(number) }
        guard visited.insert(number) else { throw .sharedPage(number) }
        guard content.first == reference.level else { throw .wrongLevel(number) }
        pageCount += 1
        guard pageCount <= header.pageCount else { throw .wrongPageCount }
        if let separator = reference.separator {
            guard mayFollow(separator) else { throw .wrongOrder(reference.parent) }
            lowerBound = separator
        }
        try visit(content, number: number, count: reference.child.count)
    }

    private mutating func visit(_ content: Bytes, number: UInt32?, count: Int)
        throws(CollectionDamage)
    {
        guard let page = try? Page(number: number, stored: content), let slots = try? page.slots()
        else { throw .invalidPage(number) }
        if page.isLeaf {
            guard slots.count == count else { throw .wrongElementCount(number) }
            for slot in slots { try visit(slot, inLeaf: page) }
            return
        }
        guard let first = slots.first, page.key(first).isEmpty else { throw .invalidPage(number) }
        var total = 0
        for slot in slots.reversed() {
            guard let child = try? page.child(slot) else { throw .invalidPage(number) }
            total += child.count
            let separator = slot.start == first.start ? nil : page.key(slot)
            pending.append(
                .page(
                    Reference(
                        child: child, level: page.level - 1, separator: separator, parent: number)))
        }
        guard total == count else { throw .wrongElementCount(number) }
    }

    private mutating func visit(_ slot: Page.Slot, inLeaf page: Page) throws(CollectionDamage) {
        let entry = CountedTree.Entry(key: page.key(slot), value: page.value(slot))
        guard isInPrimary ? elements.addPrimary(entry) : elements.addSecondary(entry) else {
            throw .invalidPage(page.number)
        }
        guard mayFollow(entry.key), !entry.key.sorts(before: lowerBound) else {
            throw .wrongOrder(page.number)
        }
        lastKey = entry.key
    }

    /// Whether `key`, an element's key or a branch separator, sorts after the elements visited so far. In a list, all
    /// keys must be empty instead.
    private func mayFollow(_ key: ByteSlice) -> Bool {
        header.kind == .list ? key.isEmpty : lastKey?.sorts(before: key) ?? true
    }
}

/// Checks the rules that a collection's type imposes on its elements, apart from their order.
private struct ElementCheck: Sendable {
    /// A checksum of keys that does not depend on their order.
    private struct KeySum: Equatable, Sendable {
        private var count = 0
        private var sum: UInt64 = 0

        mutating func add(_ key: ByteSlice) {
            count += 1
            sum &+= key.withUnsafeBytes { stableHash($0) }
        }
    }

    let isVersioned: Bool
    private let header: CollectionHeader
    private var lastStreamID = StreamID.max
    private var hasLaterStreamID = false
    private var lastFieldDeadline = Timestamp(milliseconds: 0)
    private var expectedSecondKeys = KeySum()
    private var secondKeys = KeySum()
    private var groups = GroupCheck()

    init(_ header: CollectionHeader) throws(DatabaseError) {
        self.header = header
        var attributes = header.attributes
        isVersioned = header.kind == .pagedHash && !attributes.isEmpty
        if isVersioned { _ = try attributes.takeSequencer() }
        if header.kind == .stream {
            lastStreamID = try StoredStream.History(attributes: attributes).lastID
        }
    }

    /// Checks an entry of the primary tree. Returns false if it is invalid.
    mutating func addPrimary(_ entry: CountedTree.Entry) -> Bool {
        switch CollectionElement(entry, of: header.kind) {
        case nil: return false
        case .listElement, .member, .groupRecord: break
        case .scoredMember(let scored):
            expectedSecondKeys.add(ByteSlice(ordered: scored.score.ordered, scored.member))
        case .field(let field):
            lastFieldDeadline = max(lastFieldDeadline, field.deadline)
            if field.deadline != .never {
                expectedSecondKeys.add(ByteSlice(ordered: field.deadline.milliseconds, field.name))
            }
            if isVersioned { expectedSecondKeys.add(PagedHash.namePrefix + field.name) }
        case .streamEntry(let entry):
            if entry.id > lastStreamID { hasLaterStreamID = true }
        }
        return true
    }

    /// Checks an entry of the secondary tree. Returns false if it is invalid.
    mutating func addSecondary(_ entry: CountedTree.Entry) -> Bool {
        guard header.kind != .stream else { return addGroupRecord(entry) }
        secondKeys.add(entry.key)
        return entry.value.isEmpty
    }

    /// Checks an entry of a stream's secondary tree, which holds both the pending entries and their index by consumer.
    /// Returns false if the entry is invalid.
    private mutating func addGroupRecord(_ entry: CountedTree.Entry) -> Bool {
        guard let record = try? GroupRecord(entry) else { return false }
        groups.add(record)
        switch record.content {
        case .progress, .consumer: break
        case .pending(let pending):
            expectedSecondKeys.add(
                GroupKeys(record.group).assignment(pending.id, to: pending.consumer))
        case .assignment: secondKeys.add(entry.key)
        }
        return true
    }

    func finish() throws(CollectionDamage) {
        guard secondKeys == expectedSecondKeys, !groups.hasOrphan else {
            throw header.kind == .stream ? .groupsDisagree : .treesDisagree
        }
        guard !hasLaterStreamID,
            header.kind != .pagedHash || lastFieldDeadline == header.lastFieldDeadline
        else { throw .wrongAttributes }
    }
}
