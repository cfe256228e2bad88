// The engine of tests: sorted in memory, with a checkpoint to go back to.

import KVBase
import StorageAPI
import Synchronization

/// Keeps its records in memory. `checkpoint` remembers them; `crash` goes back to what was
/// remembered, as a disk engine would after a power loss at the worst moment.
public final class MemoryEngine: StorageEngine {
    private struct State: Sendable {
        var live = SortedMap()
        var durable = SortedMap()
        /// What `live` has above `durable`.
        var unflushed: [EngineBatch] = []
        var unflushedBytes = 0
        /// How many batches `durable` has.
        var durableCount = 0
    }

    private let state = Mutex(State())

    public init() {}

    public var isStalled: Bool { false }
    public func endWaiting() {}

    public func scrub(_ rateLimiter: any ScrubRateLimiter) -> Bool { true }

    public func apply(_ batch: EngineBatch) throws(DatabaseError) {
        state.withLock { state in
            state.unflushedBytes += batch.byteCount
            state.unflushed.append(batch)
            state.live.apply(batch)
        }
    }

    public func ingest(
        _ slice: Slice, permit: IngestPermit, replaces: Slice.Replaces?
    ) throws(DatabaseError) -> Bool {
        try slice.validate()
        return try state.withLock { (state) throws(DatabaseError) -> Bool in
            guard !permit.isRevoked else { return false }
            var slice = slice
            if let replaces {
                slice = try slice.merged(with: MemorySnapshot(state.durable), replaces: replaces)
            }
            state.durable.apply(slice)
            state.live = state.unflushed.reduce(into: state.durable) { $0.apply($1) }
            return true
        }
    }

    public func didIngest(_ slice: Slice) {}

    public func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        view().get(key, body)
    }

    public func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        view().scan(from: from, to: to, body)
    }

    /// Deleted records leave nothing to pass over.
    public func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) -> Bytes? {
        view().scan(from: from, to: to, body)
        return nil
    }

    public func checkpoint() throws(DatabaseError) { try prepareCheckpoint()() }

    public func prepareCheckpoint() -> PreparedCheckpoint {
        let end = state.withLock { $0.durableCount + $0.unflushed.count }
        return { [self] in
            state.withLock { state in
                guard end > state.durableCount else { return }
                for batch in state.unflushed.prefix(end - state.durableCount) {
                    state.durable.apply(batch)
                }
                state.unflushed.removeFirst(end - state.durableCount)
                state.unflushedBytes = state.unflushed.reduce(0) { $0 + $1.byteCount }
                state.durableCount = end
            }
        }
    }

    /// Loses everything applied since the last checkpoint.
    public func crash() {
        state.withLock { state in
            state.live = state.durable
            state.unflushed = []
            state.unflushedBytes = 0
        }
    }

    public func snapshot() throws(DatabaseError) -> any EngineSnapshot {
        MemorySnapshot(view())
    }

    public func reclaim(_ ranges: [KeyRange]) {}

    public var statistics: EngineStatistics {
        state.withLock { state in
            var statistics = EngineStatistics()
            statistics.liveBytes = UInt64(state.live.byteCount)
            statistics.memoryBytes = UInt64(state.live.memoryBytes)
            statistics.unflushedBytes = UInt64(state.unflushedBytes)
            return statistics
        }
    }

    public func close() {}

    private func view() -> SortedMap { state.withLock { $0.live } }
}

extension SortedMap {
    fileprivate mutating func apply(_ batch: EngineBatch) {
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, let value): put(key, value)
            case .delete(let key): remove(key)
            case .deleteRange(let from, let to): removeRange(from: from, to: to)
            }
        }
    }

    fileprivate mutating func apply(_ slice: Slice) {
        for range in slice.cleared {
            range.start.withUnsafeBytes { from in
                range.end!.withUnsafeBytes { removeRange(from: from, to: $0) }
            }
        }
        let records = SliceCursor(slice)
        while records.isValid {
            if let value = records.value { put(records.key, value) } else { remove(records.key) }
            records.next()
        }
    }
}

private final class MemorySnapshot: EngineSnapshot {
    private let map: SortedMap

    init(_ map: SortedMap) { self.map = map }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        map.get(key, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        map.scan(from: from, to: to, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) -> Bytes? {
        map.scan(from: from, to: to, body)
        return nil
    }

    func release() {}
}
