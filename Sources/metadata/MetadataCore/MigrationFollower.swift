// What each controller decides about a metadata migration, whether or not it runs that migration.

import KVBase

/// Makes one controller's decisions about a migration, from its copy of the metadata in the current backend.
public struct MigrationFollower {
    private static let mirrorTimeout = Nanoseconds.seconds(10)
    /// Time for followers to learn that the marker is committed.
    private static let handoverMin = Nanoseconds.milliseconds(300)
    private static let handoverMax = Nanoseconds.seconds(2)

    private let backend: MetadataBackendKind
    private let cluster: UInt64
    private let state: RevisionedState?
    private let lastMove: MetadataMove?

    /// `state`: the local copy of the metadata. `lastMove`: the migration recorded in the data directory.
    public init(
        backend: MetadataBackendKind, cluster: UInt64, state: RevisionedState?,
        lastMove: MetadataMove?
    ) {
        (self.backend, self.cluster, self.state, self.lastMove) = (
            backend, cluster, state, lastMove
        )
    }

    /// The state from which to stage a replica. Nil while the mirror of etcd may still catch up.
    public func stateToStage(
        for move: MetadataMove, waited: Nanoseconds
    ) throws(DatabaseError) -> RevisionedState? {
        guard backend == .etcd, move.to == .embedded, move.cluster == cluster else {
            throw DatabaseError(
                .refused, "this controller does not hold the metadata that is being migrated")
        }
        guard let state, state.revision.next() <= move.revision else {
            throw DatabaseError(.refused, "the metadata changed during the migration")
        }
        if state.revision.next() == move.revision, state.leases.isEmpty { return state }
        if waited < Self.mirrorTimeout { return nil }
        throw DatabaseError(
            .refused,
            "cannot migrate yet: this controller's copy of the etcd metadata "
                + "lags at revision \(state.revision); retry")
    }

    /// The migration out of the embedded backend whose marker is in the local replica.
    public func committedMove() throws(DatabaseError) -> MetadataMove? {
        guard backend == .embedded, let move = try state?.move(), move.to != backend else {
            return nil
        }
        return move
    }

    /// Whether a migration that a peer reports happened while this controller was down. An empty
    /// controller belongs to no cluster, so it follows none.
    public func hasMissed(_ move: MetadataMove) -> Bool {
        move.to != backend && move.cluster == cluster && move.revision > state?.revision ?? .none
    }

    /// Throws if following the marker would lead back to outdated metadata.
    public func validate(_ move: MetadataMove) throws(DatabaseError) {
        guard move.to != backend, move.revision > lastMove?.revision ?? .none else {
            throw DatabaseError(
                .storageFailed,
                "stale metadata: it records a migration to \(move.to) at revision "
                    + "\(move.revision), but this controller has seen a later migration")
        }
    }

    /// Whether the old group's leader may restart. It waits a bounded time for its live followers to get the marker.
    public static func mayLeaderRestart(waited: Nanoseconds, hasLaggingFollower: Bool) -> Bool {
        waited >= (hasLaggingFollower ? handoverMax : handoverMin)
    }
}
