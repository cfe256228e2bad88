import KVBase

/// Decides how one controller takes part in a metadata migration: what to stage, whether the migration is committed,
/// and whether the controller has missed one. It uses the controller's copy of the metadata in the current backend.
public struct MigrationFollower {
    private static let mirrorTimeout = Nanoseconds.seconds(10)
    /// The shortest time that the embedded group's leader waits between committing a migration to etcd and restarting,
    /// so that its followers learn of the commit.
    private static let handoverMin = Nanoseconds.milliseconds(300)
    private static let handoverMax = Nanoseconds.seconds(2)

    private let backend: MetadataBackendKind
    private let cluster: UInt64
    private let state: RevisionedState?
    private let lastMove: MetadataMove?

    /// `backend` is the metadata backend in use, `state` is this controller's copy of its metadata, and `lastMove` is
    /// the last migration recorded on this controller's disk.
    public init(
        backend: MetadataBackendKind, cluster: UInt64, state: RevisionedState?,
        lastMove: MetadataMove?
    ) {
        (self.backend, self.cluster, self.state, self.lastMove) = (
            backend, cluster, state, lastMove
        )
    }

    /// Returns the metadata from which to stage this controller's embedded replica for `move`, or nil while its copy of
    /// etcd is catching up. Throws once that has taken 10 s (`waited`), or if the metadata has changed.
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

    /// Returns the migration to etcd if its record has been applied to this controller's embedded replica, or else nil.
    public func committedMove() throws(DatabaseError) -> MetadataMove? {
        guard backend == .embedded, let move = try state?.move(), move.to != backend else {
            return nil
        }
        return move
    }

    /// Returns whether this controller has missed `move`, a migration that a peer reports: it moved this cluster's
    /// metadata to the other backend, at a revision beyond the local copy. A controller without data belongs to no
    /// cluster, so it has missed none.
    public func hasMissed(_ move: MetadataMove) -> Bool {
        move.to != backend && move.cluster == cluster && move.revision > state?.revision ?? .none
    }

    /// Throws unless `move` leads to the other backend and is newer than this controller's last recorded migration.
    public func validate(_ move: MetadataMove) throws(DatabaseError) {
        guard move.to != backend, move.revision > lastMove?.revision ?? .none else {
            throw DatabaseError(
                .storageFailed,
                "stale metadata: it records a migration to \(move.to) at revision "
                    + "\(move.revision), but this controller has seen a later migration")
        }
    }

    /// Returns whether the embedded group's leader may restart on etcd, once `waited` has passed since it committed the
    /// migration. It must wait 300 ms, or up to 2 s while a live follower lacks the migration's log entry.
    public static func mayLeaderRestart(waited: Nanoseconds, hasLaggingFollower: Bool) -> Bool {
        waited >= (hasLaggingFollower ? handoverMax : handoverMin)
    }
}
