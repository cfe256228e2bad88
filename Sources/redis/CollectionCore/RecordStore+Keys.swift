// Operations on whole keys, with their pages.

import KVBase
import ValueCore

extension RecordStore {
    public func apply(_ effect: ValueOutcome.Effect, to key: Bytes) throws(DatabaseError) {
        switch effect {
        case .unchanged: break
        case .put(let value): try setValue(value, of: key)
        case .removed: if try value(of: key) != nil { try setValue(nil, of: key) }
        }
    }

    /// Renames the key `source`, whose value is `value`, to `destination`, replacing any value there. The keys must
    /// differ, and the pages of both must belong to the same shard.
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

    /// If `value` is a hash whose fields have sequencers, gives them all a new one. A conditional write that expects a
    /// sequencer from before the key was replaced then cannot succeed.
    private func renewSequencers(of value: NewValue, at key: Bytes) throws(DatabaseError) {
        guard value.kind == .pagedHash else { return }
        var hash = try PagedHash(value, key: key, in: self)
        hash.renewSequencers()
        try hash.save()
    }

    /// Writes a copied value with its pages at `key`, replacing any value. The pages get a new collection ID.
    public func install(_ image: KeyImage, at key: Bytes) throws(DatabaseError) {
        var value = image.value
        guard try value.withStored({ $0.pageOwner }) != 0 else {
            return try setValue(value, of: key)
        }
        guard allowsPages else {
            throw DatabaseError(
                .tooLarge,
                "collection too large: it has pages, and the table _keys was split: merge it with"
                    + " kvctl shard merge, or use another database")
        }
        let owner = try claimPageOwner(for: key)
        for page in image.pages {
            try setPage(PageID(owner: owner, number: page.number), of: key, to: page.bytes)
        }
        value.content.withUnsafeMutableBytes {
            $0.storeBytes(of: owner.littleEndian, as: UInt64.self)
        }
        try setValue(value, of: key)
        try renewSequencers(of: value, at: key)
    }
}
