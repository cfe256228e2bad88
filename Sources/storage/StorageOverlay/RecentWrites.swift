// What was written lately, in memory above a store that holds the rest.

import CPrefetch
import KVBase
import StorageAPI

/// What is known of a key.
enum RecentAnswer {
    /// Valid as long as the writes are held.
    case value(UnsafeRawBufferPointer)
    /// Deleted here: what is older does not count.
    case deleted
    /// Nothing: what is older knows.
    case unknown
}

/// What a store has to take, but for what later changes replaced.
public struct RecentSize: Hashable, Sendable {
    /// Keys with a value or a deletion.
    public var keys = 0
    /// Of these keys and their values.
    public var byteCount = 0
    /// In use, with what was replaced.
    public var memoryBytes = 0

    public init(keys: Int = 0, byteCount: Int = 0, memoryBytes: Int = 0) {
        (self.keys, self.byteCount, self.memoryBytes) = (keys, byteCount, memoryBytes)
    }
}

/// A key with its place in any `RecentWrites`.
struct HashedKey {
    let bytes: UnsafeRawBufferPointer
    /// Reseeded by each process, so that nobody can choose keys that meet.
    let hash: Int

    init(_ bytes: UnsafeRawBufferPointer) {
        var hasher = Hasher()
        hasher.combine(bytes: bytes)
        self.init(bytes, hash: hasher.finalize())
    }

    /// `hash`: as it was for the same bytes.
    init(_ bytes: UnsafeRawBufferPointer, hash: Int) { (self.bytes, self.hash) = (bytes, hash) }
}

/// Changes are appended to memory that never moves, and a hash table leads from a key to its newest one. They are
/// sorted a run at a time as they come, so that neither a list nor a write-out has to sort all of them.
///
/// The owner alone calls `apply` and `find`; `freeze` does not disturb `find`, but excludes `apply` and other
/// calls of `freeze`.
public final class RecentWrites: @unchecked Sendable {
    private struct Slot {
        var hash: Int
        /// Nil: the slot is free.
        var record: RecentRecord?
    }

    private static let slotsMin = 1_024
    private static let addedMax = 32

    /// A power of two; a third of them is free.
    private var slots: UnsafeMutableBufferPointer<Slot>
    private var keys = 0
    private var liveBytes = 0
    private var order: UInt32 = 0
    @exclusivity(unchecked) private var memory = RecordMemory()
    @exclusivity(unchecked) private var deleted = DeletedRanges()
    /// The oldest first.
    private var runs: [SortedRun] = []
    /// In the order that they came in.
    @exclusivity(unchecked) private var unsorted: [RecentRecord] = []
    /// In memory, and in no slot yet. Empty between batches.
    @exclusivity(unchecked) private var added: [(record: RecentRecord, hash: Int)] = []

    public init() { slots = Self.makeSlots(Self.slotsMin) }

    deinit { slots.deallocate() }

    public var isEmpty: Bool { keys == 0 && deleted.isEmpty }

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
        enterAdded()
    }

    private func add(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?) {
        let record = RecentRecord(order: order, key: key, value: value, in: &memory)
        let hashed = HashedKey(key)
        prefetch(hashed)
        added.append((record, hashed.hash))
        if added.count == Self.addedMax { enterAdded() }
    }

    /// A slot and the record that it names are seldom in the processor's cache. Asked for together, those of many
    /// keys come in little more time than those of one.
    private func enterAdded() {
        for (_, hash) in added {
            let slot = slots[hash & (slots.count - 1)]
            if slot.hash == hash, let former = slot.record { rangekeeper_prefetch(former.address) }
        }
        for (record, hash) in added { enter(record, hash) }
        added.removeAll(keepingCapacity: true)
    }

    private func enter(_ record: RecentRecord, _ hash: Int) {
        let place = place(of: record.key, hash)
        if let former = slots[place].record {
            liveBytes -= former.byteCount
        } else {
            keys += 1
        }
        liveBytes += record.byteCount
        slots[place] = Slot(hash: hash, record: record)
        if 3 * keys > 2 * slots.count { grow() }
        unsorted.append(record)
        if unsorted.count == SortedRun.recordsMax { sort() }
    }

    // MARK: Reading

    /// The key will be looked for soon.
    func prefetch(_ key: HashedKey) {
        rangekeeper_prefetch(slots.baseAddress! + (key.hash & (slots.count - 1)))
    }

    func find(_ hashed: HashedKey) -> RecentAnswer {
        let key = hashed.bytes
        if keys > 0, let record = slots[place(of: key, hashed.hash)].record {
            guard let value = record.value,
                deleted.isEmpty
                    || deleted.part(around: key).map({ $0.order < record.order }) ?? true
            else { return .deleted }
            return .value(value)
        }
        return deleted.part(around: key) == nil ? .unknown : .deleted
    }

    /// Everything up to now, for any thread.
    public func freeze() -> FrozenWrites {
        sort()
        return FrozenWrites(runs: runs, deleted: deleted, size: size, memory: memory.segments)
    }

    // MARK: Helpers

    /// Runs that lists made short are joined, each with one that is not much longer.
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

    /// The key's slot, or the free one that it would get.
    private func place(of key: UnsafeRawBufferPointer, _ hash: Int) -> Int {
        let mask = slots.count - 1
        var place = hash & mask
        while let record = slots[place].record {
            if slots[place].hash == hash, compareBytes(record.key, key) == 0 { break }
            place = (place + 1) & mask
        }
        return place
    }

    private func grow() {
        let former = slots
        slots = Self.makeSlots(2 * former.count)
        let mask = slots.count - 1
        for slot in former where slot.record != nil {
            var place = slot.hash & mask
            while slots[place].record != nil { place = (place + 1) & mask }
            slots[place] = slot
        }
        former.deallocate()
    }

    private static func makeSlots(_ count: Int) -> UnsafeMutableBufferPointer<Slot> {
        let slots = UnsafeMutableBufferPointer<Slot>.allocate(capacity: count)
        slots.initialize(repeating: Slot(hash: 0, record: nil))
        return slots
    }
}
