import KVBase

extension DatabaseError {
    /// Returns the error that refuses a feature because the cluster's format version is too low. `requirement` names
    /// the feature and the version, as in `quorum tables need format version 5`.
    static func formatTooLow(_ requirement: String, at current: FormatVersion) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(requirement), but the cluster is at \(current.rawValue): see kvctl upgrade status")
    }
}
