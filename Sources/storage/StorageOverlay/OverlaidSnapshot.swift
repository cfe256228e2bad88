import KVBase
import StorageAPI
import Synchronization

/// A consistent view of an `OverlaidEngine`: its unflushed writes at one moment, and a snapshot of the store below.
final class OverlaidSnapshot: EngineSnapshot {
    private let writes: [FrozenWrites]
    private let base: any BaseState
    private let views: OpenViews
    private let id: UInt64
    private let isReleased = Atomic<Bool>(false)

    init(_ writes: [FrozenWrites], _ base: any BaseState, among views: OpenViews = OpenViews()) {
        self.writes = writes
        self.base = base
        self.views = views
        id = views.open()
    }

    deinit { release() }

    func release() {
        guard !isReleased.exchange(true, ordering: .acquiringAndReleasing) else { return }
        base.release()
        views.close(id)
    }

    private func checkScan(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?)
        throws(DatabaseError)
    {
        try views.check(id) { $0.overlaps(KeyRange(start: Bytes(from), end: to.map { Bytes($0) })) }
    }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        let recent = RecentCursor(writes, from: key)
        defer { withExtendedLifetime(recent) {} }
        if recent.isValid, compareBytes(recent.key, key) == 0 { return body(recent.value) }
        guard recent.deletedRange(around: key) == nil else { return body(nil) }
        let result = try base.get(key, body)
        try views.check(id) { $0.contains(key) }
        return result
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        var scan = LayeredScan(writes)
        try scan.run(base, from: from, to: to, body)
        try checkScan(from: from, to: to)
    }

    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        var scan = LayeredScan(writes, passing: deletedMax)
        var given = Bytes()
        try scan.run(base, from: from, to: to) { key, value in
            if given.count == key.count {
                given.withUnsafeMutableBytes { $0.copyMemory(from: key) }
            } else {
                given.replaceSubrange(0..<given.count, with: key)
            }
            return body(key, value)
        }
        try checkScan(from: from, to: to)
        guard let stop = scan.stop, stop != given else { return scan.stop }
        // RocksDB also skips versions newer than the snapshot, and may give up before it reaches the key's visible one.
        let continues = try stop.withRawBytes { (key) throws(DatabaseError) in
            try get(key) { value in value.map { body(key, $0) } ?? true }
        }
        return continues ? stop : nil
    }
}
