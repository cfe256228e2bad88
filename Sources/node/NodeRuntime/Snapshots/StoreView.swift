// A view of a store from which pulls of a snapshot transfer are answered.

import KVBase
import NodeCore
import ReplicationCore
import StorageAPI

/// Read by one thread at a time. The engine's view ends with the last reference.
final class StoreView: SnapshotView, Sendable {
    /// Keeps a pull through deleted records well below the puller's timeout.
    private static let deletedMax = 200_000

    let store: StoreID
    let state: GroupState
    private let snapshot: any EngineSnapshot

    init(of source: ReplicaStore) throws(DatabaseError) {
        snapshot = try source.engine.snapshot()
        store = source.id
        state = source.state
    }

    deinit { snapshot.release() }

    /// A snapshot transfer that is settling stays with the view that was `kept` for it, unless that has become too old.
    static func answering(
        _ query: SnapshotQuery, from store: ReplicaStore, kept: StoreView?
    ) throws(DatabaseError) -> StoreView {
        guard query.progress.isSettling, let kept, kept.state.applied.index >= query.oldestView
        else { return try StoreView(of: store) }
        return kept
    }

    func get(_ key: Bytes, _ body: (UnsafeRawBufferPointer?) -> Void) throws(DatabaseError) {
        try key.withRawBytes { (key) throws(DatabaseError) in try snapshot.get(key, body) }
    }

    func scan(
        _ range: KeyRange, _ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        try snapshot.scan(range, passing: Self.deletedMax, body)
    }
}

extension BlockWriter: SnapshotSink {}
