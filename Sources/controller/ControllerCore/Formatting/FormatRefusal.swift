import KVBase

extension DatabaseError {
    /// Refuses a feature that the cluster's format version lacks. `requirement` names both, as in
    /// `quorum tables need format version 5`.
    static func formatTooLow(_ requirement: String, at current: FormatVersion) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(requirement), but the cluster is at \(current.rawValue): see kvctl upgrade status")
    }
}
