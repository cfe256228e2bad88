// An engine on a disk that has no room for a while.

import KVBase
import StorageAPI
import StorageKit
import Synchronization

final class FullEngine: StorageEngine {
    private let engine: any StorageEngine
    private let full = Atomic<Bool>(false)

    init(_ engine: any StorageEngine = MemoryEngine()) { self.engine = engine }

    var isFull: Bool {
        get { full.load(ordering: .relaxed) }
        set { full.store(newValue, ordering: .relaxed) }
    }

    func apply(_ batch: EngineBatch) throws(DatabaseError) {
        if isFull { throw DatabaseError(StorageFault.full, "no space left on device") }
        try engine.apply(batch)
    }

    func ingest(
        _ slice: Slice, permit: IngestPermit, replaces: Slice.Replaces?
    ) throws(DatabaseError) -> Bool {
        if isFull { throw DatabaseError(StorageFault.full, "no space left on device") }
        return try engine.ingest(slice, permit: permit, replaces: replaces)
    }

    func didIngest(_ slice: Slice) { engine.didIngest(slice) }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try engine.get(key, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        try engine.scan(from: from, to: to, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        try engine.scan(from: from, to: to, passing: deletedMax, body)
    }

    func quickReader() -> (any QuickReader)? { engine.quickReader() }
    func snapshot() throws(DatabaseError) -> any EngineSnapshot { try engine.snapshot() }
    func checkpoint() throws(DatabaseError) { try engine.checkpoint() }
    func prepareCheckpoint() -> PreparedCheckpoint { engine.prepareCheckpoint() }
    func reclaim(_ ranges: [KeyRange]) {}
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool { true }
    var isStalled: Bool { isFull }
    var statistics: EngineStatistics { engine.statistics }
    func endWaiting() {}
    func close() {}
}
