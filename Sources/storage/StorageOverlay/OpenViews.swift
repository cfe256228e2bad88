import KVBase
import Synchronization

/// Tracks the ranges that were discarded under each open snapshot. A store may drop the files of a
/// discarded range although a snapshot needs them. A range is recorded before its files are
/// dropped, and a snapshot checks after it has read, so no read that missed a record succeeds.
final class OpenViews: Sendable {
    private let lastID = Atomic<UInt64>(0)
    private let discarded = Mutex<[UInt64: [KeyRange]]>([:])

    func open() -> UInt64 {
        let view = lastID.add(1, ordering: .relaxed).newValue
        discarded.withLock { $0[view] = [] }
        return view
    }

    var oldest: UInt64? { discarded.withLock { $0.keys.min() } }

    func close(_ view: UInt64) { discarded.withLock { $0[view] = nil } }

    func willDiscard(_ range: KeyRange) {
        discarded.withLock { views in
            for view in Array(views.keys) { views[view]?.append(range) }
        }
    }

    /// Throws if `wasRead` returns true for a range that was discarded while the snapshot `view` was open. The fault is
    /// transient, because the disk is healthy.
    func check(_ view: UInt64, wasRead: (KeyRange) -> Bool) throws(DatabaseError) {
        let ranges = discarded.withLock { $0[view] ?? [] }
        guard ranges.contains(where: wasRead) else { return }
        throw DatabaseError(
            StorageFault.exhausted, "the replica's records were discarded during the read; retry")
    }
}
