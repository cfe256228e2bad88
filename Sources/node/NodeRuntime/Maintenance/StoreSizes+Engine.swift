// Connects `StoreSizes` to an engine: batches mark segments, and scans read them.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension StoreSizes {
    /// Records which key ranges a batch has changed, so that their sizes are scanned again. Call it for every batch
    /// that the engine has applied.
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

    /// Runs `scans` in order until about `bytesMax` bytes are read, and returns the scans that it attempted. Each may
    /// read at least `scanBytesMin` bytes, so that a small segment is read in one piece. A scan that fails stays
    /// unfinished, and the scrub reports any damage.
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

    /// Counts about `bytesMax` bytes of the records in the scan's range. `bytesMax` must be positive. `visit` receives
    /// each storage key and its record, which is nil if damaged.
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
