// Operations on whole keys that have to know about pages.

import KVBase
import ValueCore

extension RecordStore {
    /// `value`: that of `source`. The keys must differ, and keep their pages in the same place.
    public func move(_ value: NewValue, from source: Bytes, to destination: Bytes)
        throws(DatabaseError)
    {
        try setValue(nil, of: source)
        try setValue(value, of: destination)
        let owner = try value.withStored { $0.pageOwner }
        guard owner != 0 else { return }
        try setPage(
            PageID(owner: owner, number: PageID.keyPageNumber), of: destination, to: destination)
        try renewSequencers(of: value, at: destination)
    }

    /// A condition that was read from the key before it was replaced must not hold again.
    private func renewSequencers(of value: NewValue, at key: Bytes) throws(DatabaseError) {
        guard value.kind == .pagedHash else { return }
        var hash = try PagedHash(value, key: key, in: self)
        hash.renewSequencers()
        try hash.save()
    }

    /// `value`: that of `source`. Its pages keep their numbers, under a new owner.
    public func copy(_ value: NewValue, from source: Bytes, to destination: Bytes)
        throws(DatabaseError)
    {
        guard try value.withStored({ $0.pageOwner }) != 0 else {
            return try setValue(value, of: destination)
        }
        let record = try CollectionRecord(value, key: source, in: self)
        let owner = try claimPageOwner(for: destination)
        func copyChildren(of parent: Page) throws(DatabaseError) {
            guard !parent.isLeaf else { return }
            for slot in try parent.slots() {
                let page = try record.pages.child(slot, of: parent, keepsLeaf: false)
                let id = PageID(owner: owner, number: try parent.child(slot).number)
                try setPage(id, of: destination, to: page.bytes)
                try copyChildren(of: page)
            }
        }
        try copyChildren(of: record.primary.root)
        try copyChildren(of: record.secondary.root)
        var copy = value
        copy.content.withUnsafeMutableBytes {
            $0.storeBytes(of: owner.littleEndian, as: UInt64.self)
        }
        try setValue(copy, of: destination)
        try renewSequencers(of: copy, at: destination)
    }
}
