import KVBase
import NodeCore
import StorageAPI
import Synchronization

/// An engine in which two stores can exchange a key range without moving a record.
///
/// It translates every key by a `StoreMap`, which it keeps in the engine. Its users see only logical keys, so to
/// snapshots, digests, backups and garbage collection a store is still everything under one prefix.
final class RemappedEngine: StorageEngine {
    /// A swap of a key range between two stores. The keys of `range` have no store ID.
    struct Exchange {
        var range: KeyRange
        var stores: (StoreID, StoreID)
    }

    private struct Shared {
        var map: StoreMap
        var exchangeCount: UInt64 = 0
        /// The logical ranges of exchanges that a crash may still undo, with their numbers.
        var volatile: [(keys: KeyRange, number: UInt64)] = []
    }

    let base: any StorageEngine
    /// The key mapping, read without a lock on the thread that owns the engine. Other threads use `shared`.
    @exclusivity(unchecked) nonisolated(unsafe) private(set) var map: StoreMap
    nonisolated(unsafe) private var translated = EngineBatch()
    private let shared: Mutex<Shared>

    init(_ base: any StorageEngine) throws(DatabaseError) {
        var records: [(key: Bytes, value: Bytes)] = []
        try base.scan(StorageLayout.spanRange) { key, value in
            records.append((Bytes(key), Bytes(value)))
            return true
        }
        var spans: [StoreMap.Span] = []
        for record in records { spans.append(try StoreMap.Span(record.key, record.value)) }
        let map = StoreMap(spans)
        // Otherwise deleting one store could delete the records of another.
        guard map.isOneToOne else {
            throw DatabaseError(
                StorageFault.damaged, "the records of handed-over ranges contradict each other")
        }
        self.base = base
        self.map = map
        shared = Mutex(Shared(map: map))
    }

    private var currentMap: StoreMap { shared.withLock { $0.map } }

    // MARK: Writing

    func apply(_ batch: EngineBatch) throws(DatabaseError) {
        guard map.mayRemap(batch) else { return try base.apply(batch) }
        map.translate(batch, into: &translated)
        try base.apply(translated)
    }

    /// Applies the batch and then makes the exchanges, in one atomic write.
    func apply(_ batch: EngineBatch, then exchanges: [Exchange]) throws(DatabaseError) {
        var next = map
        for exchange in exchanges {
            next.exchange(exchange.range, between: exchange.stores.0, and: exchange.stores.1)
        }
        map.translate(batch, into: &translated)
        let (old, new) = (Set(map.spans), Set(next.spans))
        for span in map.spans where !new.contains(span) { translated.delete(span.recordKey) }
        for span in next.spans where !old.contains(span) {
            translated.put(span.recordKey, span.recordValue)
        }
        try base.apply(translated)
        map = next
        shared.withLock { shared in
            shared.map = next
            shared.exchangeCount += 1
            let number = shared.exchangeCount
            for exchange in exchanges {
                let (one, other) = exchange.stores
                shared.volatile += [one, other].map { (exchange.range.inStore($0), number) }
            }
        }
    }

    func checkpoint() throws(DatabaseError) {
        let count = shared.withLock { $0.exchangeCount }
        try base.checkpoint()
        didMakeDurable(exchanges: count)
    }

    func prepareCheckpoint() -> PreparedCheckpoint {
        let (count, checkpoint) = (shared.withLock { $0.exchangeCount }, base.prepareCheckpoint())
        return { [self] () throws(DatabaseError) in
            try checkpoint()
            didMakeDurable(exchanges: count)
        }
    }

    private func didMakeDurable(exchanges count: UInt64) {
        shared.withLock { $0.volatile.removeAll { $0.number <= count } }
    }

    // MARK: Slices

    func ingest(
        _ slice: Slice, permit: IngestPermit, replaces: Slice.Replaces?
    ) throws(DatabaseError) -> Bool {
        let (map, volatile) = shared.withLock { ($0.map, $0.volatile) }
        // A slice is durable at once. If a crash undid the exchange, its records would appear in the other store.
        let ranges = slice.cleared + [slice.span].compactMap { $0 }
        guard !volatile.contains(where: { ranges.contains(where: $0.keys.overlaps) }) else {
            throw DatabaseError(
                StorageFault.exhausted, "a key range that was handed over awaits a checkpoint")
        }
        for part in map.translate(slice) {
            guard try base.ingest(part, permit: permit, replaces: replaces) else { return false }
        }
        return true
    }

    func didIngest(_ slice: Slice) {
        for part in map.translate(slice) { base.didIngest(part) }
    }

    // MARK: Reading

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try map.get(key, from: base, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        _ = try map.scan(base, from: from, to: to, passing: nil, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        try map.scan(base, from: from, to: to, passing: deletedMax, body)
    }

    /// Takes a view that keeps the current key mapping. Call it only on the thread that owns the engine.
    func snapshot() throws(DatabaseError) -> any EngineSnapshot {
        let view = try base.snapshot()
        return map.isEmpty ? view : RemappedSnapshot(view, map)
    }

    func quickReader() -> (any QuickReader)? {
        guard let reader = base.quickReader() else { return nil }
        return map.isEmpty ? reader : RemappedQuickReader(reader, map)
    }

    var wantsReadAhead: Bool { base.wantsReadAhead }
    var readAheadCount: Int { base.readAheadCount }

    func readAhead(_ wanted: WantedKeys) -> Int {
        base.readAhead(map.isEmpty ? wanted : map.translate(wanted))
    }

    // MARK: Space

    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? {
        let map = currentMap
        let pieces = ranges.map { map.pieces(of: $0).map(\.physical) }
        guard var sizes = base.estimatedBytes(in: Array(pieces.joined()))?[...] else { return nil }
        return pieces.map { range in
            defer { sizes = sizes.dropFirst(range.count) }
            return sizes.prefix(range.count).reduce(0, +)
        }
    }

    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError) {
        let map = currentMap
        try base.reclaim(ranges.flatMap { map.pieces(of: $0).map(\.physical) })
    }

    /// Discards a key range of an abandoned store, translating it with the current key mapping. That is safe because
    /// such a store takes part in no further exchange.
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) throws(DatabaseError) {
        for piece in currentMap.pieces(of: KeyRange(start: Bytes(from), end: Bytes(to))) {
            let range = piece.physical
            try range.start.withRawBytes { (from) throws(DatabaseError) in
                try (range.end ?? []).withRawBytes { (to) throws(DatabaseError) in
                    try base.discard(from: from, to: to)
                }
            }
        }
    }

    // MARK: Calls without keys

    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        try base.scrub(rateLimiter)
    }
    var isStalled: Bool { base.isStalled }
    var statistics: EngineStatistics { base.statistics }
    func endWaiting() { base.endWaiting() }
    func close() { base.close() }
}

private final class RemappedSnapshot: EngineSnapshot {
    private let base: any EngineSnapshot
    private let map: StoreMap

    init(_ base: any EngineSnapshot, _ map: StoreMap) { (self.base, self.map) = (base, map) }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try map.get(key, from: base, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        _ = try map.scan(base, from: from, to: to, passing: nil, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        try map.scan(base, from: from, to: to, passing: deletedMax, body)
    }

    func release() { base.release() }
}

private final class RemappedQuickReader: QuickReader {
    private let base: any QuickReader
    private let map: StoreMap

    init(_ base: any QuickReader, _ map: StoreMap) { (self.base, self.map) = (base, map) }

    func get(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> Bool) -> Bool {
        map.withPhysicalKey(key) { base.get($0, body) }
    }
}
