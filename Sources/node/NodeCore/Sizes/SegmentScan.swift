import KVBase
import ShardCore
import ValueCore

/// A scan that measures one segment, a key range of a shard. `StoreSizes` creates it, any thread adds the records from
/// an engine view taken before the next batch is applied, and it is then handed back. If it stops early, the unread
/// rest becomes a segment of its own.
public struct SegmentScan: Sendable {
    struct Piece: Sendable {
        var start: Bytes
        var tally = RangeTally()
        var large = LargeValues()
        var landmarks = Landmarks()
    }

    /// The range of storage keys to scan.
    public let range: KeyRange
    /// The first storage key that the scan did not read, or nil if it reached the end of `range`.
    public private(set) var stop: Bytes?
    public private(set) var bytesRead = 0
    /// Whether the scan has ended. It is false while the scan is running, and after a read error.
    public private(set) var isFinished = false

    /// The value of `StoreSizes.version` when the scan was created.
    let version: UInt64
    private(set) var pieces: [Piece] = []
    private let partitioning: Partitioning
    private let pieceBytes: Int
    private var open: Piece
    private var middle: MiddleKey

    init(_ range: KeyRange, of owned: OwnedShard, version: UInt64, pieceBytes: Int) {
        self.range = range
        self.version = version
        self.pieceBytes = pieceBytes
        partitioning = owned.partitioning
        open = Piece(start: range.start)
        middle = MiddleKey(owned.partitioning)
    }

    /// Counts the next record, which is nil if it is damaged. `bytes` is the size of its key and value.
    public mutating func add(_ key: UnsafeRawBufferPointer, _ record: StoredRecord?, bytes: Int) {
        if open.tally.bytes >= pieceBytes {
            closePiece()
            open = Piece(start: Bytes(key))
        }
        let routedKey = UnsafeRawBufferPointer(rebasing: key[StorageLayout.keyPrefixByteCount...])
        if open.tally.bytes == 0 {
            open.tally.first = Bytes(routedKey.prefix(MiddleKey.keyBytesMax))
        }
        open.landmarks.add(key, after: open.tally, segmentBytes: pieceBytes)
        bytesRead += bytes
        open.tally.bytes += UInt64(bytes)
        middle.add(routedKey, bytes: UInt64(bytes))
        if record?.isTombstone != true, record?.value.kind != .page { open.tally.records += 1 }
        if let record {
            open.tally.expiring.add(record.keyDeadline)
            let key = routedKey.dropFirst(partitioning.prefixByteCount)
            open.large.add(record, at: UnsafeRawBufferPointer(rebasing: key))
        }
        if let deadline = try? record?.value.firstDeadline() {
            open.tally.deadline = min(open.tally.deadline, deadline)
        } else {
            open.tally.hasDamagedRecord = true
        }
    }

    /// Ends the scan. `stop` is the first unread key, above the range's start and all added keys, or nil if all was
    /// read.
    public mutating func finish(before stop: Bytes?) {
        closePiece()
        self.stop = stop.flatMap { range.contains($0) ? $0 : nil }
        isFinished = true
    }

    private mutating func closePiece() {
        open.tally.cuts = middle.marks
        open.tally.last = middle.last
        open.tally.lastBytes = middle.lastBytes
        open.tally.thinCuts()
        pieces.append(open)
        // Only a small shard needs a cut at every record, and each cut allocates.
        middle = MiddleKey(partitioning, stride: UInt64(max(1, pieceBytes / 128)))
    }
}
