// The pages of one collection during one command. Changes reach the store once, in `flush`.

import KVBase

final class PageCache {
    let store: any RecordStore
    let key: Bytes
    /// Whether the collection may be split into pages, instead of staying in its key's record. Always true for a
    /// collection that already has pages.
    let allowsPages: Bool
    /// The collection's ID in the keys of its pages; 0 while no page is stored.
    private(set) var owner: UInt64
    /// The number of the collection's pages, not counting page 0, which holds its key.
    private(set) var count: Int
    /// The number of page allocations so far, including freed pages. Its low 32 bits are the latest page number.
    private(set) var allocations: Int

    private var pages: [UInt32: Page] = [:]
    /// The cached pages in the order of first use, which makes the order of writes reproducible.
    private var used: [Page] = []
    private var freed: [UInt32] = []

    init(
        _ store: any RecordStore, key: Bytes, owner: UInt64 = 0, count: Int = 0,
        allocations: Int = 0
    ) {
        self.store = store
        self.key = key
        self.owner = owner
        self.count = count
        self.allocations = allocations
        allowsPages = owner != 0 || store.allowsPages
    }

    var hasChanges: Bool { !freed.isEmpty || used.contains { $0.isChanged } }

    /// Returns the child page that `slot` of `parent` refers to. Throws unless the child's level is one below the
    /// parent's, so that a descent ends even if pages are damaged. With `keepsLeaf` false, a leaf is not cached and
    /// must not be changed.
    func child(_ slot: Page.Slot, of parent: Page, keepsLeaf: Bool = true) throws(DatabaseError)
        -> Page
    {
        let number = try parent.child(slot).number
        let page: Page
        if let cached = pages[number] {
            page = cached
        } else {
            page = try Page(number: number, stored: storedPage(number))
            if keepsLeaf || !page.isLeaf { keep(page, as: number) }
        }
        guard Int(page.level) + 1 == parent.level else {
            throw .corruptCollection("page \(number) has the wrong level")
        }
        page.parent = parent
        page.offsetInParent = slot.start
        return page
    }

    func allocate(level: UInt8, entries: ByteSlice) throws(DatabaseError) -> (Page, UInt32) {
        var number: UInt32
        repeat {
            allocations += 1
            number = UInt32(truncatingIfNeeded: allocations)
        } while try isTaken(number)
        let page = Page(number: number, level: level, entries: entries)
        keep(page, as: number)
        count += 1
        return (page, number)
    }

    /// Adds one to the page count, so that even a small collection keeps its ID and the page that names its key.
    func retainKeyPage() { count += 1 }

    func free(_ number: UInt32) throws(DatabaseError) {
        guard count > 0 else { throw .corruptCollection("it has more pages than it counts") }
        pages[number] = nil
        freed.append(number)
        count -= 1
    }

    /// Writes the changed pages. Afterwards `owner` is 0 exactly if there are no pages.
    func flush() throws(DatabaseError) {
        if owner != 0 {
            for number in freed { try put(nil, as: number) }
        } else if count > 0 {
            owner = try store.claimPageOwner(for: key)
        }
        for page in used where page.isChanged {
            if let number = page.number, pages[number] === page { try put(page.bytes, as: number) }
        }
        if count == 0 {
            if owner != 0 { try put(nil, as: PageID.keyPageNumber) }
            (owner, allocations) = (0, 0)
        }
        (pages, used, freed) = ([:], [], [])
    }

    func storedPage(_ number: UInt32) throws(DatabaseError) -> Bytes {
        guard owner != 0, let bytes = try store.page(PageID(owner: owner, number: number), of: key)
        else { throw .corruptCollection("page \(number) is missing") }
        return bytes
    }

    /// Whether a page number is still in use. That is only possible after the 32-bit numbers have wrapped around, as in
    /// a list used as a busy queue.
    private func isTaken(_ number: UInt32) throws(DatabaseError) -> Bool {
        guard allocations > UInt32.max else { return false }
        if number == PageID.keyPageNumber || pages[number] != nil { return true }
        guard owner != 0 else { return false }
        return try store.page(PageID(owner: owner, number: number), of: key) != nil
    }

    private func keep(_ page: Page, as number: UInt32) {
        pages[number] = page
        used.append(page)
    }

    private func put(_ content: Bytes?, as number: UInt32) throws(DatabaseError) {
        try store.setPage(PageID(owner: owner, number: number), of: key, to: content)
    }
}

extension RecordStore {
    /// Chooses an unused random ID for a collection's pages, writes its page 0, which holds `key`, and returns the ID.
    func claimPageOwner(for key: Bytes) throws(DatabaseError) -> UInt64 {
        while true {
            let id = PageID(owner: nextRandom(), number: PageID.keyPageNumber)
            if id.owner != 0, try page(id, of: key) == nil {
                try setPage(id, of: key, to: key)
                return id.owner
            }
            try checkTime()
        }
    }
}
