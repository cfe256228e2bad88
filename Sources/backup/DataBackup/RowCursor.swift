// Goes through the rows of an object, or of a range of its keys, with a few blocks in memory.

import BackupCore
import KVBase

struct RowCursor {
    /// Stored instead of a record's length to mark a deletion.
    static let deleted = UInt32.max

    private let object: StoredObject
    private let range: KeyRange
    /// The approximate number of bytes fetched by one call to the store.
    private let fetchBytes: Int
    private var indexes: Range<Int>
    private var table: TableID
    private var rows: Bytes = []
    private var offset = 0

    init(_ object: StoredObject, fetchBytes: Int) {
        self.object = object
        self.fetchBytes = fetchBytes
        range = .all
        indexes = object.blocks.indices
        table = .none
    }

    init(_ object: StoredObject, _ table: TableID, _ range: KeyRange, fetchBytes: Int) {
        self.object = object
        self.fetchBytes = fetchBytes
        self.range = range
        indexes = object.blocks(of: table, in: range)
        self.table = table
    }

    /// Returns the next row in order of table, key and sequencer; nil at the end.
    mutating func next() throws(DatabaseError) -> RecordChange? {
        var found: RecordChange?
        _ = try read { row in
            found = RecordChange(copying: row)
            return false
        }
        return found
    }

    /// Calls `body` for each next row, without copying it, until `body` returns false. Returns true if `body` stopped
    /// the iteration, and false if no rows are left.
    mutating func read(while body: (ChangeList.Change) -> Bool) throws(DatabaseError) -> Bool {
        while true {
            if offset == rows.count {
                guard !indexes.isEmpty else { return false }
                try fetch()
            }
            do throws(DatabaseError) {
                if try readFetched(while: body) { return true }
            } catch {
                throw StoredObject.damaged(object.id.name, error.message)
            }
        }
    }

    /// Loads the next blocks of one table into `rows` with one request: at least one block, and more up to `fetchBytes`
    /// of uncompressed data.
    private mutating func fetch() throws(DatabaseError) {
        let first = indexes.lowerBound
        table = object.blocks[first].table
        var end = first + 1
        // Count the uncompressed size, which can be ten times the stored one.
        var bytes = Int(object.blocks[first].plainBytes)
        while end < indexes.upperBound, object.blocks[end].table == table {
            bytes += Int(object.blocks[end].plainBytes)
            guard bytes <= fetchBytes else { break }
            end += 1
        }
        rows = try object.rows(of: first..<end)
        offset = 0
        indexes = end..<indexes.upperBound
    }

    private mutating func readFetched(while body: (ChangeList.Change) -> Bool) throws(DatabaseError)
        -> Bool
    {
        let (isStopped, count) = try rows.withRawBytes { (buffer) throws(DatabaseError) in
            var reader = ByteReader(UnsafeRawBufferPointer(rebasing: buffer[offset...]))
            while offset + reader.offset < buffer.count {
                let keyCount = Int(try reader.readUInt32())
                let recordCount = try reader.readUInt32()
                let sequencer = try reader.readSequencer()
                let key = try reader.readRaw(keyCount)
                let record =
                    recordCount == Self.deleted ? nil : try reader.readRaw(Int(recordCount))
                let row = ChangeList.Change(
                    table: table, key: key, sequencer: sequencer, record: record)
                if range.contains(key), !body(row) { return (true, reader.offset) }
            }
            return (false, reader.offset)
        }
        offset += count
        return isStopped
    }
}
