// Stands in for RocksDB or LMDB below the production `OverlaidEngine`.

import KVBase
import ShardCore
import SimulatedHosts
import StorageAPI
import StorageOverlay
import Threads

/// Holds what is durable, and outlives the process. `@unchecked`: a simulation has one thread.
final class SimulatedStore: BaseStore, @unchecked Sendable {
    private static let tombstonesMax = 16

    /// Assigning an earlier value rolls the engine back.
    var records = SortedMap()
    /// Lookups, scans and scrubs fail their checksums.
    var isCorrupt = false
    /// Of one lookup. It passes within the turn, so it uses up the node's time budgets.
    var readLatency = Nanoseconds.zero

    private let kind: EngineKind
    private let device: SimulatedDevice
    private let smallLimits: Bool
    /// Deleted keys, each of which stands for a long run of deletions that awaits compaction.
    private var tombstones = SortedMap()
    /// Limited only while a crash interrupts a checkpoint.
    private var writesLeft = Int.max

    init(_ kind: EngineKind, on device: SimulatedDevice, smallLimits: Bool) {
        self.kind = kind
        self.device = device
        self.smallLimits = smallLimits
    }

    func openEngine(readers: Helpers?) -> any StorageEngine {
        let bounds = OverlayBounds(bytesMax: 96 << 20, cacheBytes: kind == .lsm ? 64 << 10 : 0)
        return OverlaidEngine(above: self, bounds, readers: readers)
    }

    /// Keeps a prefix of the batches since the last checkpoint, usually an empty one.
    func crash(_ engine: any StorageEngine) {
        guard device.error == nil, device.random.chance(1, in: 3) else { return }
        writesLeft = 1 + Int(device.random.below(3))
        try? engine.checkpoint()
        writesLeft = .max
    }

    // MARK: Reading

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try verifyChecksums()
        if readLatency > .zero { device.process.spend(readLatency) }
        return records.get(key, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try state().withCursor(to: to, passing: deletedMax, body)
    }

    func state() throws(DatabaseError) -> any BaseState {
        try verifyChecksums()
        return MemoryState(records, tombstones: tombstones)
    }

    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError) {
        body(try state())
    }

    /// Does not use the limiter, which would block the simulation's thread.
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        try verifyChecksums()
        return true
    }

    private func verifyChecksums() throws(DatabaseError) {
        if isCorrupt { throw DatabaseError(StorageFault.damaged, "simulated checksum mismatch") }
    }

    // MARK: Writing

    /// Cannot wait for space: `SimulatedDisk` stalls the checkpoint thread of a full disk instead.
    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        if device.isBroken, let error = device.error { throw error }
        guard writesLeft > 0 else { return }
        writesLeft -= 1
        for range in writes.deleted.ranges { remove(range) }
        write(RecentCursor([writes], from: UnsafeRawBufferPointer(start: nil, count: 0)))
    }

    func write(_ slice: Slice) throws(DatabaseError) {
        for range in slice.cleared { remove(range) }
        guard let error = device.error else { return write(SliceCursor(slice)) }
        write(SliceCursor(slice), countMax: Int(device.random.below(4)))
        throw error
    }

    /// RocksDB drops the files at once, before the deletion is durable.
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {
        if kind == .lsm { records.removeRange(from: from, to: to) }
    }

    private func write(_ changes: some ChangeCursor, countMax: Int = .max) {
        for _ in 0..<countMax {
            guard changes.isValid else { return }
            if let value = changes.value {
                records.put(changes.key, value)
            } else {
                records.remove(changes.key)
                if kind == .lsm, smallLimits, tombstones.count < Self.tombstonesMax {
                    tombstones.put(changes.key, changes.key)
                }
            }
            changes.next()
        }
    }

    private func remove(_ range: KeyRange) {
        range.start.withUnsafeBytes { from in
            range.end!.withUnsafeBytes { records.removeRange(from: from, to: $0) }
        }
    }

    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool {
        writes.byteCount >= (smallLimits ? 2 << 10 : 4 << 20)
    }

    // MARK: Sizes

    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? {
        guard kind == .lsm else { return nil }
        return ranges.map { range in
            var bytes = 0
            records.forEach(in: range) { bytes += $0.count + $1.count }
            return UInt64(bytes)
        }
    }

    var statistics: EngineStatistics {
        var statistics = EngineStatistics()
        statistics.liveBytes = UInt64(records.byteCount)
        statistics.diskBytes = statistics.liveBytes
        return statistics
    }

    var lacksSpace: Bool { false }
    var obstacle: WriteStallReason? { nil }
    func didCheckpoint(bytes: Int) { if device.random.chance(1, in: 8) { tombstones.removeAll() } }
    func reclaim(_ ranges: [KeyRange]) {}
    func endWaiting() {}
    func close() {}
}

extension SortedMap {
    func forEach(
        in range: KeyRange,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Void
    ) {
        range.start.withUnsafeBytes { from in
            scan(from: from, to: nil) { key, value in
                guard range.contains(key) else { return false }
                body(key, value)
                return true
            }
        }
    }
}
