// A consistent view of an overlaid engine.

import KVBase
import StorageAPI
import Synchronization

/// Keeps the recent writes of its moment, and a state of the store below.
final class OverlaidSnapshot: EngineSnapshot {
    private let writes: [FrozenWrites]
    private let base: any BaseState
    private let isReleased = Atomic<Bool>(false)

    init(_ writes: [FrozenWrites], _ base: any BaseState) {
        self.writes = writes
        self.base = base
    }

    deinit { release() }

    func release() {
        guard !isReleased.exchange(true, ordering: .acquiringAndReleasing) else { return }
        base.release()
    }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        let recent = RecentCursor(writes, from: key)
        defer { withExtendedLifetime(recent) {} }
        if recent.isValid, compareBytes(recent.key, key) == 0 { return body(recent.value) }
        guard recent.deletedRange(around: key) == nil else { return body(nil) }
        return try base.get(key, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        _ = try scan(from: from, to: to, passing: .max, body)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        var scan = LayeredScan(writes, passing: deletedMax)
        try scan.run(base, from: from, to: to, body)
        return scan.stop
    }
}
