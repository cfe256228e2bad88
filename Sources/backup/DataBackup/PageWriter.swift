// Writes a page, record by record.

import BackupCore
import Compression
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

public struct PageWriter {
    private var object: ObjectWriter
    private var header: PageHeader
    private var digest = RecordDigest()

    /// `header`: with the range from the first key on; its end, `records` and `digest` are filled in by `finish`. `now`:
    /// milliseconds since 1970.
    public init(_ header: PageHeader, for archive: DataArchive, now: UInt64) {
        self.header = header
        object = ObjectWriter(
            ObjectID(.page, of: archive.seal.cluster, at: now), archive.seal,
            version: ObjectVersion(header), level: Zstd.levelFast)
    }

    /// About what it would be now, compressed.
    public var byteCount: Int { object.byteCount }
    public var records: UInt64 { digest.records }

    /// Precondition: in order of keys, no tombstone. `body`: the flags byte and what lies behind it.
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

    /// The object with what it is. `end`: the page has every record below it; nil: all.
    public mutating func finish(
        end: Bytes?
    ) throws(DatabaseError) -> (object: Bytes, page: StoredPage) {
        try object.endRows()
        header.range.end = end
        header.records = digest.records
        header.digest = digest.value
        var description = ByteWriter()
        header.encode(into: &description)
        let bytes = try object.finish(description.take())
        let page = StoredPage(
            name: object.id.name, bytes: UInt64(bytes.count), header: header)
        return (bytes, page)
    }
}
