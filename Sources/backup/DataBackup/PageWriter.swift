// Writes a page, record by record.

import BackupCore
import Compression
import KVBase
import NodeCore

public struct PageWriter {
    private var object: ObjectWriter
    private var header: PageHeader
    private var digest = RecordDigest()

    /// Begins a backup page at the start of `header.range`; `finish` fills in the range's end, `records` and `digest`.
    /// `now` is in milliseconds since 1970.
    public init(_ header: PageHeader, for archive: DataArchive, now: UInt64) {
        self.header = header
        object = ObjectWriter(
            ObjectID(.page, of: archive.encryption.cluster, at: now), archive.encryption,
            version: ObjectVersion(header), level: Zstd.levelFast)
    }

    /// Appends a record, whose `body` starts with the flags byte. Precondition: keys ascend, and
    /// there are no tombstones.
    public mutating func add(
        _ routedKey: UnsafeRawBufferPointer, _ sequencer: Sequencer, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        try object.add(
            ChangeList.Change(
                table: header.table, key: routedKey, sequencer: sequencer, record: body))
        digest.add(routedKey, sequencer, body)
    }

    public mutating func add(_ record: RecordChange) throws(DatabaseError) {
        try record.key.withRawBytes { (key) throws(DatabaseError) in
            try (record.record ?? []).withRawBytes { (body) throws(DatabaseError) in
                try add(key, record.sequencer, body)
            }
        }
    }

    /// Finishes the page, which covers the keys below `end` (nil for no upper bound). Returns the bytes of its object
    /// and its description.
    public mutating func finish(
        end: Bytes?
    ) throws(DatabaseError) -> (object: Bytes, page: StoredPage) {
        try object.endRows()
        header.range.end = end
        header.records = digest.records
        header.digest = digest.value
        let bytes = try object.finish(header.encoded())
        let page = StoredPage(
            name: object.id.name, bytes: UInt64(bytes.count), header: header)
        return (bytes, page)
    }
}
