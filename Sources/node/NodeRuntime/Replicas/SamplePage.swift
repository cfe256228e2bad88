// One page of random draws from a shard.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Draws records for `ListRequest.Sampling.draws`. The last size scans decide which stretch of keys a draw falls into,
/// and the stretch's current records decide the rest.
struct SamplePage: Sendable {
    /// A page ends after the stretch in which it has read this many bytes.
    private static let readBytesMax = 8 << 20
    /// A stretch is read only this far. It is that long only if it has grown since its last scan, or has long keys.
    private static let stretchBytesMax = 128 << 20

    private let stretches: [DrawnStretch]
    /// The number of draws that earlier pages have left.
    private let drawCount: Int
    private let prefixCount: Int
    private let withoutValue: Bool
    private let time: ReadTime

    /// Plans `count` draws without the first `done`. The same seed gives the same draws, in key order.
    init(
        of owned: OwnedShard, in store: ReplicaStore, count: Int, seed: UInt64, done: Int,
        withoutValue: Bool, time: ReadTime
    ) {
        var generator = SeededRandom(seed: seed)
        let fractions = (0..<count).map { _ in generator.next() }
            .sorted().dropFirst(done)
        stretches = store.sizes.stretches(of: owned.shard, in: store.id, at: fractions) ?? []
        drawCount = fractions.count
        prefixCount = StorageLayout.keyPrefixByteCount + owned.partitioning.prefixByteCount
        (self.withoutValue, self.time) = (withoutValue, time)
    }

    func run(_ view: any EngineReader) throws(DatabaseError) -> ListMerge.Outcome {
        var records: [ListedRecord] = []
        var (handled, readBytes, pageBytes) = (0, 0, 0)
        var isFull: Bool { pageBytes >= Limits.listPageBytesMax }
        for stretch in stretches where readBytes < Self.readBytesMax && !isFull {
            var count = 0
            let bytes = try scan(stretch.range, view) { _, _ in
                count += 1
                return true
            }
            guard let bytes else { return .damaged }
            readBytes += bytes
            guard count > 0 else {
                handled += stretch.fractions.count
                continue
            }
            var ranks = stretch.fractions.map {
                Int($0.multipliedFullWidth(by: UInt64(count)).high)
            }[...]
            var rank = 0
            _ = try scan(stretch.range, view) { key, record in
                while ranks.first == rank, !isFull {
                    let value = record.response(
                        to: withoutValue ? .readRecord : .get, withoutValue: withoutValue)
                    records.append(
                        ListedRecord(
                            key: Bytes(key[prefixCount...]), value: Bytes(value),
                            sequencer: record.sequencer))
                    pageBytes += key.count + value.count
                    ranks.removeFirst()
                    handled += 1
                }
                rank += 1
                return !ranks.isEmpty && !isFull
            }
        }
        // Without stretches, every draw finds nothing.
        if stretches.isEmpty { handled = drawCount }
        return .page(
            ListPage(
                count: UInt32(handled), hasMore: handled < drawCount, lastKey: [], records: records)
        )
    }

    /// Passes the visible records of `range` to `body` until it returns false. Returns the bytes read, or nil if a
    /// record is damaged. An expiry need not be logged first, since a key that is not drawn may still exist.
    private func scan(
        _ range: KeyRange, _ view: any EngineReader,
        _ body: (_ key: UnsafeRawBufferPointer, StoredRecord) -> Bool
    ) throws(DatabaseError) -> Int? {
        var (bytes, isDamaged) = (0, false)
        try view.scan(range) { key, value in
            guard let record = StoredRecord(value) else {
                isDamaged = true
                return false
            }
            bytes += key.count + value.count
            if !record.isUnlisted, case .there = time.expiry(of: record.value), !body(key, record) {
                return false
            }
            return bytes < Self.stretchBytesMax
        }
        return isDamaged ? nil : bytes
    }
}
