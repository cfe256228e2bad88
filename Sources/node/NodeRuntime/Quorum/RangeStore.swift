// The metadata that a replica of a quorum table keeps for its shards: their placements, floors and anti-entropy
// checksums, and the deletes that are still to be purged.

import KVBase
import NodeCore
import QuorumCore
import ShardCore
import StorageAPI

/// The shard metadata of a quorum replica's store. The copy in memory includes the open batch's changes, which are
/// written with that batch. If the write fails, the metadata is loaded from the engine again.
final class RangeStore {
    /// Identifies a key range of a shard that has its own anti-entropy checksum.
    private struct PartID: Hashable {
        var shard: ShardID
        var start: Bytes
    }

    /// On average, a key range with its own checksum has 2 to the power of this many records.
    private static let leafBits = 13

    private let store: StoreID
    private let engine: any StorageEngine
    private(set) var ranges = SortedRecords<ShardID, HeldRange>()
    private var sums: [ShardID: KeySums] = [:]
    /// The shards with deletes that can be purged, as far as is known.
    private(set) var clearable: [ShardID] = []
    /// The sequencer of each shard's oldest retained delete; missing if it must be looked up. `newestDeletes` has the
    /// highest sequencer of each shard's deletes, which may have been purged since.
    private var oldestDeletes: [ShardID: Sequencer] = [:]
    private var newestDeletes: [ShardID: Sequencer] = [:]
    /// A lower bound on the sequencers in each shard's list of deletes. Scans of the list start there, since skipping
    /// purged entries is slow.
    private var listStarts: [ShardID: Sequencer] = [:]
    /// The shards in which a checksum range is being split, while the records of the new range are being counted.
    private var counting: [ShardID] = []

    // These describe the batch under construction.
    private var changedRanges: Set<ShardID> = []
    private var changedParts: Set<PartID> = []
    private var isChanged = false
    /// Whether the previous batch failed, so that the state in memory is ahead of the engine.
    private var isAhead = false

    init(_ store: StoreID, in engine: any StorageEngine) {
        self.store = store
        self.engine = engine
    }

    /// Reads the metadata of a store, or returns nil if the store belongs to a Raft group.
    static func recover(
        _ store: StoreID, in engine: any StorageEngine
    ) throws(DatabaseError) -> RangeStore? {
        guard try engine.value(of: StorageLayout.rangesKey(store)) != nil else { return nil }
        let ranges = RangeStore(store, in: engine)
        try ranges.load()
        return ranges
    }

    private func load() throws(DatabaseError) {
        ranges = SortedRecords()
        sums = [:]
        counting = []
        oldestDeletes = [:]
        newestDeletes = [:]
        listStarts = [:]
        changedRanges = []
        changedParts = []
        var parts: [ShardID: [KeyPart]] = [:]
        let prefix = StorageLayout.rangesKey(store)
        var failure: DatabaseError?
        func take(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
            guard key.count >= prefix.count + 4 else { return true }
            let number = key.loadUnaligned(fromByteOffset: prefix.count, as: UInt32.self)
            let shard = ShardID(UInt32(bigEndian: number))
            let rest = key[(prefix.count + 4)...]
            var reader = ByteReader(value)
            do throws(DatabaseError) {
                switch rest.first {
                case nil: ranges.set(try HeldRange(from: &reader), for: shard)
                case 1:
                    parts[shard, default: []].append(
                        KeyPart(
                            start: Bytes(rest.dropFirst()), sum: try reader.readUInt64(),
                            count: Int(truncatingIfNeeded: try reader.readUInt64())))
                default: newestDeletes[shard] = StorageLayout.deleteSequencer(key)
                }
                return true
            } catch {
                failure = error
                return false
            }
        }
        try engine.scan(
            KeyRange(start: prefix, end: Bytes(prefix.dropLast()) + [prefix.last! + 1]), take)
        if let failure { throw failure }
        for range in ranges.elements where range.isMember {
            let id = range.shard.id
            sums[id] = KeySums(
                range: range.shard.range, leafBits: Self.leafBits, leaves: parts[id] ?? [])
        }
        clearable = ranges.elements.map(\.shard.id)
        isAhead = false
    }

    subscript(shard: ShardID) -> HeldRange? { ranges[shard] }

    func recordCount(of shard: ShardID) -> Int { sums[shard]?.recordCount ?? 0 }

    func parts(of compared: ComparedRange, in shard: ShardID) -> [KeyPart]? {
        sums[shard]?.parts(of: compared)
    }

    // MARK: Changes

    func beginBatch() {
        isAhead = isAhead || isChanged
        isChanged = false
    }

    /// Marks the open batch as changing the metadata, after reloading the metadata if the previous batch failed. Call
    /// it before each change.
    func beginChange() throws(DatabaseError) {
        if isAhead { try load() }
        isChanged = true
    }

    func set(_ range: HeldRange) {
        let id = range.shard.id
        if range.isMember, sums[id] == nil {
            sums[id] = KeySums(range: range.shard.range, leafBits: Self.leafBits)
            changedParts.insert(PartID(shard: id, start: range.shard.range.start))
        }
        ranges.set(range, for: id)
        changedRanges.insert(id)
    }

    /// Deletes a shard's checksums and list of deletes, because its records are deleted. If `isKept`, the shard's
    /// placement stays, to record that this replica is no longer a member. Otherwise it is deleted too.
    func clear(_ shard: ShardID, isKept: Bool, in batch: inout EngineBatch) {
        let key = StorageLayout.rangeKey(store, shard)
        batch.delete(KeyRange(start: key + [1], end: key + [3]))
        sums[shard] = nil
        oldestDeletes[shard] = nil
        newestDeletes[shard] = nil
        listStarts[shard] = nil
        counting.removeAll { $0 == shard }
        changedParts = changedParts.filter { $0.shard != shard }
        guard !isKept else { return }
        batch.delete(key)
        ranges.remove(shard)
        changedRanges.remove(shard)
    }

    /// Updates the checksums and the list of deletes, because the key's record changes from `old` to `new`.
    func replace(
        _ key: Bytes, in shard: ShardID, _ old: QuorumRecord?, by new: QuorumRecord?,
        in batch: inout EngineBatch
    ) {
        if let old, old.values.isEmpty {
            batch.delete(StorageLayout.deleteKey(store, shard, old.newest, of: key))
            if oldestDeletes[shard] == old.newest { oldestDeletes[shard] = nil }
        }
        if let new, new.values.isEmpty {
            batch.put(StorageLayout.deleteKey(store, shard, new.newest, of: key), key)
            newestDeletes[shard] = max(newestDelete(in: shard), new.newest)
            if let oldest = oldestDeletes[shard], new.newest < oldest {
                oldestDeletes[shard] = new.newest
            }
            if let start = listStarts[shard], new.newest < start {
                listStarts[shard] = new.newest
            }
        }
        guard sums[shard] != nil else { return }
        sums[shard]!.replace(key, old, by: new)
        changedParts.insert(PartID(shard: shard, start: sums[shard]!.leaf(holding: key).start))
    }

    /// Adds the changed placements and checksums to `batch`, which is about to be written.
    func endBatch(_ batch: inout EngineBatch) {
        for shard in changedRanges.sorted() {
            guard let range = ranges[shard] else { continue }
            var writer = ByteWriter()
            range.encode(into: &writer)
            batch.put(StorageLayout.rangeKey(store, shard), writer.bytes)
        }
        // Their order does not matter.
        for id in changedParts {
            guard let part = sums[id.shard]?.leaf(holding: id.start) else { continue }
            var writer = ByteWriter()
            writer.write(part.sum)
            writer.write(UInt64(bitPattern: Int64(part.count)))
            batch.put(StorageLayout.partKey(store, id.shard, part.start), writer.bytes)
        }
        changedRanges.removeAll(keepingCapacity: true)
        changedParts.removeAll(keepingCapacity: true)
    }

    func didCommit() { isChanged = false }

    // MARK: Deletes

    /// Queues the shard for purging deletes. Call it when the shard's agreed floor has risen, up to which all owners
    /// were proven equal.
    func didAgree(_ shard: ShardID) {
        if !clearable.contains(shard) { clearable.append(shard) }
    }

    func didClear(_ shard: ShardID) { clearable.removeAll { $0 == shard } }

    /// The sequencer of the shard's newest delete, or `.zero` if it has none.
    func newestDelete(in shard: ShardID) -> Sequencer { newestDeletes[shard] ?? .zero }

    /// Returns the sequencer of the shard's oldest retained delete, or nil if it has none. Call it only between two
    /// batches.
    func oldestDelete(in shard: ShardID) -> Sequencer? {
        guard newestDeletes[shard] != nil else { return nil }
        if let known = oldestDeletes[shard] { return known }
        let oldest = try? deletes(in: shard, count: 1).first?.sequencer
        if let oldest { oldestDeletes[shard] = oldest } else { newestDeletes[shard] = nil }
        return oldest
    }

    /// The shard's oldest recorded deletes, as sequencers and routed keys: at most `count`, and none above `floor`.
    func deletes(
        in shard: ShardID, through floor: Sequencer? = nil, count: Int
    ) throws(DatabaseError) -> [(sequencer: Sequencer, key: Bytes)] {
        var found: [(sequencer: Sequencer, key: Bytes)] = []
        let range = KeyRange(
            start: StorageLayout.deletesStart(store, shard, at: listStarts[shard] ?? .zero),
            end: StorageLayout.rangeKey(store, shard) + [3])
        try engine.scan(range) { key, value in
            guard found.count < count, let sequencer = StorageLayout.deleteSequencer(key),
                floor.map({ sequencer <= $0 }) ?? true
            else { return false }
            found.append((sequencer, Bytes(value)))
            return true
        }
        if let first = found.first { listStarts[shard] = first.sequencer }
        return found
    }

    // MARK: New parts

    /// Finds a checksum range that is due to be split off, and marks it as being counted. Returns its shard and key
    /// range, whose records the caller must count, or nil if none is due.
    func nextCount() -> (shard: ShardID, range: KeyRange)? {
        for range in ranges.elements {
            let id = range.shard.id
            guard let cut = sums[id]?.cut, !counting.contains(id) else { continue }
            sums[id]!.beginCount()
            counting.append(id)
            return (id, cut.range)
        }
        return nil
    }

    func didCount(_ shard: ShardID, _ range: KeyRange, sum: UInt64, count: Int) {
        guard counting.contains(shard), let cut = sums[shard]?.cut, cut.range == range else {
            return
        }
        counting.removeAll { $0 == shard }
        let former = sums[shard]!.leaf(holding: range.start).start
        sums[shard]!.finishCut(sum: sum, count: count)
        changedParts.insert(PartID(shard: shard, start: former))
        changedParts.insert(PartID(shard: shard, start: range.start))
    }
}
