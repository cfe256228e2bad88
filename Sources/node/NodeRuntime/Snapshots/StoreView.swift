import KVBase
import NodeCore
import ReplicationCore
import StorageAPI

/// A read-only view of a store that answers snapshot pulls, on one thread at a time. It is released on deinit.
final class StoreView: SnapshotView, Sendable {
    /// The most deleted records that one scan skips, which keeps a pull well below the puller's timeout.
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

    /// Returns the view from which to answer `query`. That is `kept` if the pulling replica has finished its first scan
    /// and `kept` has reached `query.oldestView`; otherwise it is a new view of `store`.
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
