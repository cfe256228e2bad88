import CPrefetch
import Glibc
import KVBase
import StorageAPI
import Synchronization

/// A cache of small records in a ring buffer, in which new records overwrite the oldest. A hash index of small buckets
/// finds the records, and a full bucket forgets its oldest entry, so collisions only cause misses.
///
/// Invariant: its entries match the engine, since it sees every batch and slice. Only the engine's owner thread uses
/// it, except for `usage` and quick readers.
final class RecordCache {
    private struct Slot {
        var hash: UInt64
        /// The record's offset among all bytes ever written to the ring.
        var position: Int
    }

    /// The size limit of a cached record. A larger one is as costly to copy as to look up.
    static let recordBytesMax = 4 << 10
    private static let bytesMin = 64 << 10
    /// The size of a record's header, which has the lengths of its key and value.
    private static let headBytes = 4
    /// The slots per bucket, which fill two CPU cache lines that are fetched together. With one
    /// line, more keys would be evicted while the ring still has space.
    private static let bucketSlots = 8
    /// The cache size per bucket, such that the index takes an eighth of the memory.
    private static let bytesPerBucket = 8 * bucketSlots * MemoryLayout<Slot>.stride

    /// The most deleted ranges, and bytes of them, that are tracked. Beyond that the cache is
    /// cleared.
    static let deletionsMax = 4_096
    private static let deletedBytesMax = 1 << 20

    private let memory: UnsafeMutableRawBufferPointer
    private let slots: UnsafeMutableBufferPointer<Slot>
    private let ring: UnsafeMutableRawBufferPointer
    /// The position of the next record, as a byte offset that never wraps. It starts at the ring's size, so that a
    /// zeroed slot is invalid.
    @exclusivity(unchecked) private var head: Int
    /// The position of the oldest valid record; earlier ones are overwritten or invalidated.
    @exclusivity(unchecked) private var tail: Int
    /// The recently deleted ranges. Cached records are not sorted, so the records of a deleted range stay in the ring
    /// until they are overwritten, and each lookup checks these ranges.
    private var deleted = DeletedRanges()
    /// The value of `head` at each range deletion, indexed by its `order`.
    @exclusivity(unchecked) private var deletedAt: [Int] = []
    private let hits = Atomic<UInt64>(0)
    private let usedBytes = Atomic<Int>(0)

    /// Creates a cache whose memory is committed as it is used. Fails if `bytes` is too small to be
    /// useful, or cannot be mapped.
    init?(bytes: Int) {
        guard bytes >= Self.bytesMin else { return nil }
        let flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE
        guard let start = mmap(nil, bytes, PROT_READ | PROT_WRITE, flags, -1, 0),
            start != MAP_FAILED
        else { return nil }
        memory = UnsafeMutableRawBufferPointer(start: start, count: bytes)
        let indexBytes = bytes / Self.bytesPerBucket * Self.bucketSlots * MemoryLayout<Slot>.stride
        slots = UnsafeMutableRawBufferPointer(rebasing: memory[..<indexBytes])
            .bindMemory(to: Slot.self)
        ring = UnsafeMutableRawBufferPointer(rebasing: memory[indexBytes...])
        (head, tail) = (ring.count, ring.count)
    }

    deinit { munmap(memory.baseAddress, memory.count) }

    /// The number of hits, and an upper bound on the memory touched. For any thread.
    var usage: (hits: UInt64, memoryBytes: Int) {
        (hits.load(ordering: .relaxed), usedBytes.load(ordering: .relaxed))
    }

    // MARK: Reading

    /// Returns the cached value of `key`, which is valid until the cache next changes.
    func value(of key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
        guard let value = peek(key) else { return nil }
        hits.store(hits.load(ordering: .relaxed) + 1, ordering: .relaxed)
        return value
    }

    /// Like `value(of:)`, but writes nothing, not even the hit count.
    func peek(_ key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
        find(key).map { UnsafeRawBufferPointer($0.value) }
    }

    /// Adds `count` to the number of cache hits. A `QuickReader` calls it with its own hits when it ends.
    func count(hits count: UInt64) { hits.add(count, ordering: .relaxed) }

    /// Prefetches the bucket of a key that will be looked up soon.
    func prefetch(_ key: UnsafeRawBufferPointer) {
        guard head > tail, key.count <= Self.recordBytesMax else { return }
        let bucket = bucket(of: stableHash(key))
        rangekeeper_prefetch(slots.baseAddress! + bucket.lowerBound)
        rangekeeper_prefetch(slots.baseAddress! + bucket.upperBound - 1)
    }

    private func find(
        _ key: UnsafeRawBufferPointer
    ) -> (place: Int, value: UnsafeMutableRawBufferPointer)? {
        guard head > tail, key.count <= Self.recordBytesMax else { return nil }
        let hash = stableHash(key)
        for index in bucket(of: hash)
        where slots[index].hash == hash && slots[index].position >= tail {
            let record = ring.baseAddress! + slots[index].position % ring.count
            let (keyCount, valueCount) = record.loadUnaligned(as: (UInt16, UInt16).self)
            let own = UnsafeRawBufferPointer(start: record + Self.headBytes, count: Int(keyCount))
            guard compareBytes(own, key) == 0, !isDeleted(key, keptAt: slots[index].position)
            else { continue }
            let value = record + Self.headBytes + key.count
            return (index, UnsafeMutableRawBufferPointer(start: value, count: Int(valueCount)))
        }
        return nil
    }

    private func isDeleted(_ key: UnsafeRawBufferPointer, keptAt position: Int) -> Bool {
        guard position < deletedAt.last ?? 0, let part = deleted.part(around: key) else {
            return false
        }
        return position < deletedAt[Int(part.order)]
    }

    private func bucket(of hash: UInt64) -> Range<Int> {
        let number = hash.multipliedFullWidth(by: UInt64(slots.count / Self.bucketSlots)).high
        let first = Int(number) * Self.bucketSlots
        return first..<first + Self.bucketSlots
    }

    // MARK: Changing

    /// Caches the value that the engine has for a key. Precondition: the key is not cached.
    func keep(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) {
        guard key.count + value.count <= Self.recordBytesMax else { return }
        let byteCount = Self.headBytes + key.count + value.count
        let left = ring.count - head % ring.count
        let position = byteCount <= left ? head : head + left
        head = position + byteCount
        tail = max(tail, head - ring.count)
        let record = UnsafeMutableRawBufferPointer(
            start: ring.baseAddress! + position % ring.count, count: byteCount)
        record.storeBytes(of: (UInt16(key.count), UInt16(value.count)), as: (UInt16, UInt16).self)
        UnsafeMutableRawBufferPointer(rebasing: record[Self.headBytes...]).copyMemory(from: key)
        UnsafeMutableRawBufferPointer(rebasing: record.suffix(value.count)).copyMemory(from: value)
        let hash = stableHash(key)
        let oldest = bucket(of: hash).min { slots[$0].position < slots[$1].position }!
        slots[oldest] = Slot(hash: hash, position: position)
        usedBytes.store(
            memory.count - ring.count + min(ring.count, head - ring.count), ordering: .relaxed)
    }

    /// Updates or evicts the cached keys that a batch changes. If `isLent`, a caller still reads a cached value, so
    /// keys are only evicted.
    func follow(_ batch: EngineBatch, isLent: Bool) {
        guard head > tail else { return }
        batch.forEachOperation { if case .put(let key, _) = $0 { prefetch(key) } }
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, let value): replace(key, by: isLent ? nil : value)
            case .delete(let key): replace(key, by: nil)
            case .deleteRange(let from, let to):
                forget(KeyRange(start: Bytes(from), end: Bytes(to)))
            }
        }
    }

    /// Invalidates the cached records of a range that was deleted or replaced.
    func forget(_ range: KeyRange) {
        if deletedAt.last ?? 0 <= tail { (deleted, deletedAt) = (DeletedRanges(), []) }
        deleted.insert(range, order: UInt32(deletedAt.count))
        deletedAt.append(head)
        guard deletedAt.count > Self.deletionsMax || deleted.memoryBytes > Self.deletedBytesMax
        else { return }
        (tail, deleted, deletedAt) = (head, DeletedRanges(), [])
    }

    /// If `key` is cached, replaces its value, or evicts it if `value` is nil. Always evicting would make a key that is
    /// both read and written, such as a page of a collection, miss after each checkpoint.
    private func replace(_ key: UnsafeRawBufferPointer, by value: UnsafeRawBufferPointer?) {
        guard let (index, former) = find(key) else { return }
        if let value, value.count == former.count {
            former.copyMemory(from: value)
        } else {
            slots[index].position = 0
            if let value { keep(key, value) }
        }
    }
}
