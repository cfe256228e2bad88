// The errors of a metadata store, and the events that its watches deliver.

/// Why a request to the metadata store failed.
public enum MetadataError: Error, Hashable, Sendable, CustomStringConvertible {
    /// A comparison failed at this revision, and nothing was changed.
    case conditionFailed(at: Revision)
    /// The requested history was compacted; `oldest` is the first revision that can still be
    /// watched from.
    case compacted(oldest: Revision)
    case leaseNotFound(LeaseID)
    /// The store has failed permanently, as after a disk error, or cannot be reached.
    case failed(DatabaseError)

    public var description: String {
        switch self {
        case .conditionFailed(let revision): "condition failed at revision \(revision)"
        case .compacted(let oldest): "compacted: history starts at revision \(oldest)"
        case .leaseNotFound(let lease): "no lease \(lease)"
        case .failed(let error): error.description
        }
    }
}

/// All changes of one revision that a watch asked for, in the order of the transaction.
public struct MetadataEvent: Hashable, Sendable {
    public var revision: Revision
    public var changes: [MetadataChange]

    public init(revision: Revision, changes: [MetadataChange]) {
        self.revision = revision
        self.changes = changes
    }
}

extension MetadataEvent {
    /// Returns the event with only the changes whose keys start with `prefix`; nil if there are
    /// none.
    public func cut(to prefix: Bytes) -> MetadataEvent? {
        let own = changes.filter { $0.key.starts(with: prefix) }
        return own.isEmpty ? nil : MetadataEvent(revision: revision, changes: own)
    }
}
