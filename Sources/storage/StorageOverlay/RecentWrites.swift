import CPrefetch
import KVBase
import StorageAPI

/// The result of looking a key up in recent writes.
enum RecentResponse {
    /// The key's value, which is valid as long as the writes are alive.
    case value(UnsafeRawBufferPointer)
    /// The key was deleted in this layer, so older layers do not count.
    case deleted
    /// The key has no change here, so older layers decide.
    case unknown
}

/// The size of a memtable's writes. `keys` and `byteCount` count what a flush must write, without changes that later
/// ones replaced.
public struct RecentSize: Hashable, Sendable {
    /// The number of distinct keys that were put or deleted.
    public var keys = 0
    /// The total size, in bytes, of the distinct keys and their newest values.
    public var byteCount = 0
    /// The memory in use, including replaced changes.
    public var memoryBytes = 0

    public init(keys: Int = 0, byteCount: Int = 0, memoryBytes: Int = 0) {
        (self.keys, self.byteCount, self.memoryBytes) = (keys, byteCount, memoryBytes)
    }
}

/// A key with its hash, which is valid for every `RecentWrites`.
struct HashedKey {
    let bytes: UnsafeRawBufferPointer
    /// The hash of `bytes`. It is seeded per process, so that clients cannot choose colliding keys.
    let hash: Int

    init(_ bytes: UnsafeRawBufferPointer) {
        var hasher = Hasher()
        hasher.combine(bytes: bytes)
        self.init(bytes, hash: hasher.finalize())
    }

    /// Uses a `hash` that was computed earlier for the same bytes.
    init(_ bytes: UnsafeRawBufferPointer, hash: Int) { (self.bytes, self.hash) = (bytes, hash) }
}

/// A memtable. Changes are appended to an arena, and a hash table maps each key to its newest one.
/// They are sorted in runs as they arrive, so neither a scan nor a flush has to sort them all.
///
/// Only the owner calls `apply` and `find`. `freeze` may run concurrently with `find`, but not with
/// `apply` or with itself.
public final class RecentWrites: @unchecked Sendable {
    private struct Slot {
        var hash: Int
        /// The key's newest record; nil if the slot is free.
        var record: RecentRecord?
    }

    private static let slotsMin = 1_024
    private static let addedMax = 32

    /// The hash table. Its size is a power of two, and at least a third of it is free.
    private var slots: UnsafeMutableBufferPointer<Slot>
    private var keys = 0
    private var liveBytes = 0
    private var order: UInt32 = 0
    @exclusivity(unchecked) private var memory = RecordMemory()
    @exclusivity(unchecked) private var deleted = DeletedRanges()
    /// The sorted runs, oldest first.
    private var runs: [SortedRun] = []
    /// The records that are in no run yet, in order of arrival.
    @exclusivity(unchecked) private var unsorted: [RecentRecord] = []
    /// The records of the current batch that are not in the hash table yet. It is empty between
    /// batches.
    @exclusivity(unchecked) private var added: [(record: RecentRecord, hash: Int)] = []

    public init() { slots = Self.makeSlots(Self.slotsMin) }

    /// Creates a memtable with the combined effect of `layers`, which are given newest first. It has no records that a
    /// later range deletion covers.
    convenience init(merging layers: [FrozenWrites]) {
        self.init()
        for range in layers.flatMap(\.deleted.ranges) {
            order += 1
            deleted.insert(range, order: order)
        }
        let records = RecentCursor(layers, from: UnsafeRawBufferPointer(start: nil, count: 0))
        while records.isValid {
            if !records.isInDeletedRange {
                order += 1
                add(records.key, records.value)
            }
            records.next()
        }
        insertAdded()
    }

    deinit { slots.deallocate() }

    public var isEmpty: Bool { keys == 0 && deleted.isEmpty }

    var deletesRanges: Bool { !deleted.isEmpty }

    public var size: RecentSize {
        RecentSize(
            keys: keys, byteCount: liveBytes,
            memoryBytes: memory.byteCount + deleted.memoryBytes
                + (keys == 0 ? 0 : slots.count * MemoryLayout<Slot>.stride)
                + Int(order) * MemoryLayout<RecentRecord>.stride)
    }

    // MARK: Writing

    public func apply(_ batch: EngineBatch) {
        batch.forEachOperation { operation in
            order += 1
            switch operation {
            case .put(let key, let value): add(key, value)
            case .delete(let key): add(key, nil)
            case .deleteRange(let from, let to):
                deleted.insert(KeyRange(start: Bytes(from), end: Bytes(to)), order: order)
            }
        }
        insertAdded()
    }

    private func add(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?) {
        let record = RecentRecord(order: order, key: key, value: value, in: &memory)
        let hashed = HashedKey(key)
        prefetch(hashed)
        added.append((record, hashed.hash))
        if added.count == Self.addedMax { insertAdded() }
    }

    /// Moves the records in `added` into the hash table. Prefetching their slots together hides most of the cache
    /// misses.
    private func insertAdded() {
        for (_, hash) in added {
            let slot = slots[hash & (slots.count - 1)]
            if slot.hash == hash, let former = slot.record { rangekeeper_prefetch(former.address) }
        }
        for (record, hash) in added { enter(record, hash) }
        added.removeAll(keepingCapacity: true)
    }

    private func enter(_ record: RecentRecord, _ hash: Int) {
        let index = position(of: record.key, hash)
        if let former = slots[index].record {
            liveBytes -= former.byteCount
        } else {
            keys += 1
        }
        liveBytes += record.byteCount
        slots[index] = Slot(hash: hash, record: record)
        if 3 * keys > 2 * slots.count { grow() }
        unsorted.append(record)
        if unsorted.count == SortedRun.recordsMax { sort() }
    }

    // MARK: Reading

    /// Prefetches the slot of a key that will be looked up soon.
    func prefetch(_ key: HashedKey) {
        rangekeeper_prefetch(slots.baseAddress! + (key.hash & (slots.count - 1)))
    }

    func find(_ hashed: HashedKey) -> RecentResponse {
        let key = hashed.bytes
        if keys > 0, let record = slots[position(of: key, hashed.hash)].record {
            guard let value = record.value,
                deleted.isEmpty
                    || deleted.part(around: key).map({ $0.order < record.order }) ?? true
            else { return .deleted }
            return .value(value)
        }
        return deleted.part(around: key) == nil ? .unknown : .deleted
    }

    /// Returns an immutable view of all writes so far, for any thread.
    public func freeze() -> FrozenWrites {
        sort()
        return FrozenWrites(runs: runs, deleted: deleted, size: size, memory: memory.segments)
    }

    // MARK: Helpers

    /// Sorts new records into a run, and merges short runs with ones of similar length.
    private func sort() {
        guard !unsorted.isEmpty else { return }
        var run = SortedRun(sorting: unsorted)
        unsorted.removeAll(keepingCapacity: true)
        while let last = runs.last, last.count < 2 * run.count,
            last.count + run.count <= SortedRun.recordsMax
        {
            run = SortedRun(merging: last, run)
            runs.removeLast()
        }
        runs.append(run)
    }

    /// Returns the index of the key's slot, or of the free one that it would get.
    private func position(of key: UnsafeRawBufferPointer, _ hash: Int) -> Int {
        let mask = slots.count - 1
        var index = hash & mask
        while let record = slots[index].record {
            if slots[index].hash == hash, compareBytes(record.key, key) == 0 { break }
            index = (index + 1) & mask
        }
        return index
    }

    private func grow() {
        let former = slots
        slots = Self.makeSlots(2 * former.count)
        let mask = slots.count - 1
        for slot in former where slot.record != nil {
            var index = slot.hash & mask
            while slots[index].record != nil { index = (index + 1) & mask }
            slots[index] = slot
        }
        former.deallocate()
    }

    private static func makeSlots(_ count: Int) -> UnsafeMutableBufferPointer<Slot> {
        let slots = UnsafeMutableBufferPointer<Slot>.allocate(capacity: count)
        slots.initialize(repeating: Slot(hash: 0, record: nil))
        return slots
    }
}
