// Connects `StoreSizes` to an engine: batches mark segments, and scans read them.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension StoreSizes {
    /// Marks the segments that a batch has changed. Call it for every batch that the engine has applied.
    mutating func record(_ changes: EngineChanges) {
        if changes.changedState { recordChangedShards() }
        guard !isEmpty else { return }
        changes.batch.forEachOperation { operation in
            switch operation {
            case .put(let key, let value):
                recordWrite(to: key, value: value)
            case .delete(let key): recordWrite(to: key, value: nil)
            case .deleteRange(let from, let to):
                invalidate(KeyRange(start: Bytes(from), end: Bytes(to)))
            }
        }
        guard changes.changedState else { return }
        // Snapshots and imports bring records that no batch names.
        if changes.entersCatalog { invalidate(.all) }
        for range in changes.ingested { invalidate(range) }
        for owned in changes.contents.state.shards.elements where owned.cursor != .end {
            invalidate(
                StorageLayout.range(changes.contents.id, owned.shard.table, owned.shard.range))
        }
    }
}

extension SegmentScan {
    /// Passing over a deleted record takes about as long as reading so many bytes.
    private static let deletedRecordBytes = 128
    private static let seekBytes = 4 << 10
    static let scanBytesMin = 2 << 20

    /// The bytes charged to the scheduler. A scan that stopped early has used its budget, if only on deleted records.
    var chargedBytes: Int { max(bytesRead, stop == nil ? Self.seekBytes : Self.scanBytesMin) }

    /// Attempts scans until about `bytesMax` are read, and returns those. One that fails stays unfinished; the scrub
    /// reports damage. `scanBytesMin`: a segment up to this size is read in one piece.
    static func read(
        _ scans: [SegmentScan], from view: any EngineReader, bytesMax: Int,
        scanBytesMin: Int = SegmentScan.scanBytesMin
    ) -> [SegmentScan] {
        var attempted: [SegmentScan] = []
        var room = bytesMax
        for var scan in scans {
            try? scan.read(view, bytesMax: max(room, scanBytesMin))
            attempted.append(scan)
            room -= scan.bytesRead
            if room <= 0 || scan.stop != nil { break }
        }
        return attempted
    }

    /// Reads about `bytesMax`, which is above zero. `visit` sees each storage key and its record, nil if damaged.
    mutating func read(
        _ view: any EngineReader, bytesMax: Int,
        visit: (UnsafeRawBufferPointer, StoredRecord?) -> Void = { _, _ in }
    ) throws(DatabaseError) {
        var next: Bytes?
        let deletedMax = max(ListMerge.deletedMax, bytesMax / Self.deletedRecordBytes)
        let passed = try view.scan(range, passing: deletedMax) { key, value in
            guard bytesRead < bytesMax else {
                next = Bytes(key)
                return false
            }
            let record = StoredRecord(value)
            add(key, record, bytes: key.count + value.count)
            visit(key, record)
            return true
        }
        finish(before: next ?? passed.map { $0 + [0] })
    }
}
