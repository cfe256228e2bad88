import KVBase
import ValueCore

/// A key's value and collection pages, in the form in which one group's leader copies them to another. The encoding is
/// never stored.
public struct KeyImage {
    public let value: NewValue
    /// The collection's pages, except page 0, which only holds the name of its key.
    private(set) var pages: [(number: UInt32, bytes: Bytes)] = []

    /// Reads all pages of `value`, which is stored at `key`. Throws once they exceed `bytesMax`, or what one command
    /// may write.
    public init(of value: NewValue, at key: Bytes, in store: any RecordStore, bytesMax: Int = .max)
        throws(DatabaseError)
    {
        self.value = value
        guard try value.withStored({ $0.pageOwner }) != 0 else { return }
        let record = try CollectionRecord(value, key: key, in: store)
        var (branches, byteCount) = ([record.primary.root, record.secondary.root], 0)
        while let parent = branches.popLast() {
            for slot in parent.isLeaf ? [] : try parent.slots() {
                let page = try record.pages.child(slot, of: parent, keepsLeaf: false)
                pages.append((try parent.child(slot).number, page.bytes))
                branches.append(page)
                byteCount += page.size
                try store.checkWrite(of: byteCount)
                guard byteCount <= bytesMax else {
                    throw DatabaseError(
                        .tooLarge,
                        "collection too large to copy to another database: it has more than"
                            + " \(bytesMax >> 20) MiB; use kvctl keys export and import")
                }
            }
        }
    }

    public init(decoding bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        value = NewValue(try StoredValue(flags: reader.readUInt8(), reader.readSlice()))
        pages = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            (try reader.readUInt32(), try reader.readBytes())
        }
        try reader.expectEnd()
    }

    public func encode() throws(DatabaseError) -> Bytes {
        var (writer, record) = (ByteWriter(), ByteWriter())
        try value.withStored { (value) throws(DatabaseError) in
            writer.write(value.flags)
            value.write(into: &record)
        }
        writer.write(record.bytes)
        writer.write(list: pages) { writer, page in
            writer.write(page.number)
            writer.write(page.bytes)
        }
        return writer.take()
    }

    /// Opens the hash in a temporary in-memory store whose time is `now`. Precondition: `value` is a `.pagedHash`.
    public func hash(at now: Timestamp) throws(DatabaseError) -> PagedHash {
        let (store, owner) = (MemoryRecordStore(), try value.withStored { $0.pageOwner })
        store.now = now
        for page in pages {
            store.setPage(PageID(owner: owner, number: page.number), of: [], to: page.bytes)
        }
        return try PagedHash(value, key: [], in: store)
    }
}
