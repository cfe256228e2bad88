// The record of a collection's key: the roots of its trees, and the bookkeeping of its pages.
//
// Content: owner 8, little-endian | page count | allocations | attributes | element count, root | [element count, root].
// Counts are varints; attributes and roots follow their varint lengths. The second tree is omitted while it is empty.
// A hash can end with a `PagedHashExpiry`.

import KVBase
import ValueCore

/// The decoded record of a collection's key: its tree roots, page counts and expiry times.
struct CollectionHeader: Sendable {
    struct Tree: Sendable {
        let count: Int
        let root: ByteSlice

        fileprivate init(taking bytes: inout ByteSlice) throws(DatabaseError) {
            count = try bytes.takeCount()
            root = try bytes.takeCounted()
        }
    }

    let kind: ValueKind
    let owner: UInt64
    let pageCount: Int
    let allocations: Int
    let attributes: ByteSlice
    let primary: Tree
    let secondary: Tree?
    let deadline: Timestamp
    let lastFieldDeadline: Timestamp

    init(_ value: NewValue) throws(DatabaseError) {
        var rest = value.content[...]
        kind = value.kind
        if kind == .pagedHash {
            let expiry = try value.withStored(PagedHashExpiry.init)
            (deadline, lastFieldDeadline) = (expiry.own, expiry.lastField)
            rest.removeLast(expiry.byteCount)
        } else {
            (deadline, lastFieldDeadline) = (value.deadline, .never)
        }
        owner = try rest.takeOrdered().byteSwapped
        pageCount = try rest.takeCount()
        allocations = try rest.takeCount()
        guard (owner == 0) == (pageCount == 0) else {
            throw .corruptCollection("its page count is invalid")
        }
        attributes = try rest.takeCounted()
        primary = try Tree(taking: &rest)
        secondary = rest.isEmpty ? nil : try Tree(taking: &rest)
        guard rest.isEmpty else { throw .corruptCollection("its record has trailing bytes") }
        guard primary.count > 0 || kind == .stream else { throw .corruptCollection("it is empty") }
    }
}

final class CollectionRecord {
    /// If a collection has more pages than this, removing all elements deletes only its key; a sweep deletes the pages.
    private static let pagesFreedAtOnceMax = 256

    let pages: PageCache
    /// The primary tree, which holds every element of the collection.
    let primary: CountedTree
    /// Metadata whose meaning depends on the collection's type.
    var attributes: ByteSlice = [] { didSet { hasNewAttributes = true } }
    var deadline = Timestamp.never
    /// When the last field expires. Only hashes use it; see `PagedHashExpiry`.
    var lastFieldDeadline = Timestamp.never
    /// Whether the key had a value when the collection was opened.
    private(set) var exists: Bool

    private let kind: ValueKind
    private var secondTree: CountedTree?
    private var hasNewAttributes = false
    private var isDiscarded = false
    private var isReplacement = false

    /// Creates an empty collection. With `replacing`, saving it replaces the key's existing value, and deletes the key
    /// if the collection stays empty and is not a stream.
    init(_ kind: ValueKind, key: Bytes, in store: any RecordStore, replacing: Bool) {
        self.kind = kind
        pages = PageCache(store, key: key)
        primary = CountedTree(pages)
        exists = replacing
        isReplacement = replacing
    }

    init(_ value: NewValue, key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        let header = try CollectionHeader(value)
        let pages = PageCache(
            store, key: key, owner: header.owner, count: header.pageCount,
            allocations: header.allocations)
        self.pages = pages
        kind = value.kind
        exists = true
        (deadline, lastFieldDeadline) = (header.deadline, header.lastFieldDeadline)
        attributes = header.attributes
        primary = try CountedTree(pages, root: header.primary.root, count: header.primary.count)
        if let second = header.secondary {
            secondTree = try CountedTree(pages, root: second.root, count: second.count)
        }
    }

    /// Opens the collection at `key`, or an empty one if the key is missing. Throws `.wrongKind` for another type.
    static func open(_ kind: ValueKind, key: Bytes, in store: any RecordStore)
        throws(DatabaseError) -> CollectionRecord
    {
        guard let value = try store.value(of: key) else {
            return CollectionRecord(kind, key: key, in: store, replacing: false)
        }
        guard value.kind == kind else { throw .wrongKind }
        return try CollectionRecord(value, key: key, in: store)
    }

    /// Returns an empty collection that, when saved, replaces any value at `key`, including its TTL.
    static func replacing(_ kind: ValueKind, key: Bytes, in store: any RecordStore)
        throws(DatabaseError) -> CollectionRecord
    {
        CollectionRecord(kind, key: key, in: store, replacing: try store.value(of: key) != nil)
    }

    var store: any RecordStore { pages.store }

    /// The secondary tree, created empty on first use. It indexes a sorted set's members by score, or a hash's fields
    /// by expiry time (and by name, if the hash is versioned), or holds a stream's consumer groups.
    var secondary: CountedTree {
        if let secondTree { return secondTree }
        let tree = CountedTree(pages)
        secondTree = tree
        return tree
    }

    var secondaryCount: Int { secondTree?.count ?? 0 }

    /// Returns true, and makes `save` delete just the key, if removing `count` elements would empty a collection with
    /// more than `pagesFreedAtOnceMax` pages. After a true result, only `save` may be called.
    func discardsWhole(removing count: Int) -> Bool {
        if count == primary.count, pages.count > Self.pagesFreedAtOnceMax { discard() }
        return isDiscarded
    }

    func discard() { isDiscarded = true }

    /// Writes the changes to the store, if there are any. The collection must not be used afterwards.
    func save() throws(DatabaseError) {
        guard isChanged else { return }
        if !isDiscarded { try pages.flush() }
        guard !isDiscarded, primary.count > 0 || kind == .stream else {
            if exists { try store.setValue(nil, of: pages.key) }
            return
        }
        try store.setValue(encoded(), of: pages.key)
    }

    var isChanged: Bool {
        isDiscarded || isReplacement || hasNewAttributes || primary.root.isChanged
            || secondTree?.root.isChanged == true || pages.hasChanges
    }

    private func encoded() throws(DatabaseError) -> NewValue {
        var writer = ByteWriter(
            reserving: 40 + attributes.count + primary.root.size + (secondTree?.root.size ?? 0))
        func write(_ tree: CountedTree) {
            writer.write(short: UInt64(tree.count))
            writer.write(counted: tree.root.bytes[...])
        }
        writer.write(pages.owner)
        writer.write(short: UInt64(pages.count))
        writer.write(short: UInt64(pages.allocations))
        writer.write(counted: attributes)
        write(primary)
        if let secondTree, secondTree.count > 0 { write(secondTree) }
        guard writer.count <= Limits.valueBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "collection too large: it would have \(writer.count) bytes, and this database"
                    + " keeps each collection in one record of at most \(Limits.valueBytesMax)")
        }
        guard kind == .pagedHash else {
            return NewValue(kind: kind, deadline: deadline, content: writer.take())
        }
        return PagedHashExpiry(own: deadline, lastField: lastFieldDeadline)
            .record(root: writer.take())
    }
}

extension StoredValue {
    /// Estimates the bytes in a collection's pages, assuming that they are three quarters full and have no large
    /// elements. 0 for a value without pages.
    public var estimatedPageBytes: Int {
        guard pageOwner != 0 else { return 0 }
        var rest = ByteSlice(content.dropFirst(8).prefix(8))
        return min((try? rest.takeCount()) ?? 0, Int(UInt32.max)) * Page.bytesMax * 3 / 4
    }
}
