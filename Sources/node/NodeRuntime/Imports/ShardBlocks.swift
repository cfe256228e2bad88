// A shard's records as blocks. Keys are routed keys, and values are as engines store them.

import KVBase
import NodeCore
import StorageAPI

/// Reads the records for one pull of a shard copy from a view of the engine.
struct ShardBlockSource: BlockSource {
    /// The divisor for the cost charged for skipped bytes: copying a byte costs about this many times as much as
    /// skipping it.
    private static let skipDiscount = 8
    /// The most deleted keys that one pull skips before it ends, so that the puller does not time out.
    private static let deletedMax = 100_000

    let selection: SliceSelection
    let store: StoreID
    let view: any EngineSnapshot

    func read(into writer: BlockWriter) throws(DatabaseError) -> Bytes {
        defer { view.release() }
        var summary = SliceSummary(end: selection.end)
        var last: Bytes?
        var isDamaged = false
        let stored = StorageLayout.range(store, selection.table, selection.range)
        let stop = try view.scan(stored, passing: Self.deletedMax) { key, value in
            let routedKey = UnsafeRawBufferPointer(
                rebasing: key[StorageLayout.keyPrefixByteCount...])
            if let last {
                summary.end = CopyPosition(after: last, before: Bytes(routedKey))
                return false
            }
            guard let record = StoredRecord(value) else {
                isDamaged = true
                return false
            }
            if selection.includes(record.version) {
                writer.append(key: routedKey, value: value)
                summary.count(routedKey, valueBytes: value.count, isTombstone: record.isTombstone)
            } else {
                let cost = (key.count + value.count) / Self.skipDiscount
                writer.pass(bytes: cost)
                summary.cost += cost
            }
            if writer.isFull { last = Bytes(routedKey) }
            return true
        }
        if isDamaged {
            throw DatabaseError(.storageFailed, "a record of table \(selection.table) is damaged")
        }
        if let stop {
            let next = Bytes(stop[StorageLayout.keyPrefixByteCount...]) + [0]
            if selection.range.contains(next) { summary.end = CopyPosition(next) }
        }
        return summary.encoded()
    }
}

/// The records and summary of one pull of a shard copy, from a replica or from a backup.
struct ShardBlocks: Sendable {
    let blocks: [RecordBlock]
    let summary: SliceSummary

    /// Validates a pull, and throws unless it answers `query` for a shard with the routed keys `range`.
    init(_ pulled: Pulled, answering query: SliceQuery, in range: KeyRange) throws(DatabaseError) {
        let summary = try SliceSummary(decoding: pulled.summary)
        let covered = KeyRange(start: query.from, end: summary.end.key ?? range.end)
        let records = pulled.blocks.reduce(0) { $0 + $1.count }
        let keys = pulled.blocks.compactMap(\.lastKey)
        guard !covered.isEmpty, summary.end <= query.to, summary.records == records,
            summary.end.key.map({ range.contains($0) }) ?? true,
            keys.allSatisfy({ covered.contains($0) })
        else {
            throw DatabaseError(
                .malformed,
                "invalid shard copy: the data received for shard \(query.shard) does not match the request"
            )
        }
        blocks = pulled.blocks
        self.summary = summary
    }

    init(_ chunk: ArchivedShard.Chunk) {
        blocks = chunk.blocks
        summary = chunk.summary
    }

    /// Decodes a block into single records, so that they can be logged. Throws if a record is invalid.
    static func records(of block: RecordBlock) throws(DatabaseError) -> [ShardRecords.Record] {
        var records: [ShardRecords.Record] = []
        // swift-format-ignore: ReplaceForEachWithForLoop
        block.forEach { key, value in
            guard let value, let record = StoredRecord(value) else { return }
            records.append(
                ShardRecords.Record(
                    routedKey: Bytes(key), sequencer: record.sequencer, body: Bytes(record.body)))
        }
        guard records.count == block.count else {
            throw DatabaseError(
                .malformed, "corrupt shard copy: a data block contains an invalid record")
        }
        return records
    }

    /// Whether an ingested record replaces the stored one, by sequencer. A damaged record stays, so that it is
    /// reported.
    static func replaces(_ stored: UnsafeRawBufferPointer, _ incoming: UnsafeRawBufferPointer)
        -> Bool
    {
        guard let old = StoredRecord(stored), let new = StoredRecord(incoming) else { return false }
        return old.version.isReplaced(by: new.version)
    }
}
