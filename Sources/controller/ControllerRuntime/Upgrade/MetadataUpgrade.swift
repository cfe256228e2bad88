import KVBase
import MetadataCore
import SecurityCore

/// Given the committed metadata and this controller's own security state, returns the transaction that must raise the
/// metadata to `FormatVersion.lowest` before a takeover, or nil if none is needed. Throws if the controller must exit
/// instead.
typealias MetadataUpgrade =
    @Sendable (RevisionedState, SecurityState) throws(DatabaseError) -> MetadataTransaction?
