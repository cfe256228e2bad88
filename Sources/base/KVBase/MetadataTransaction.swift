// The types of the metadata store, shared by the controller and the backends.

/// A lease: keys attached to it vanish when it expires. Zero stands for none.
public struct LeaseID: IntegerIdentity {
    public let rawValue: UInt64
    public init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// An atomic change of the metadata: if every comparison holds, all changes are made under one new
/// revision.
public struct MetadataTransaction: Hashable, Sendable {
    /// A condition that the key's last change was at `modRevision`, or with `.none`, that the key
    /// does not exist.
    public struct Comparison: Hashable, Sendable {
        public var key: Bytes
        public var modRevision: Revision

        public init(key: Bytes, modRevision: Revision) {
            self.key = key
            self.modRevision = modRevision
        }
    }

    public var comparisons: [Comparison]
    /// The changes to make, at most one per key.
    public var changes: [MetadataChange]

    public init(comparisons: [Comparison] = [], changes: [MetadataChange] = []) {
        self.comparisons = comparisons
        self.changes = changes
    }
}

/// One change of one key.
public enum MetadataChange: Hashable, Sendable {
    case put(key: Bytes, value: Bytes, lease: LeaseID)
    case delete(key: Bytes)

    public var key: Bytes {
        switch self {
        case .put(let key, _, _), .delete(let key): key
        }
    }
}

/// A key with its current value.
public struct MetadataRecord: Hashable, Sendable {
    public var key: Bytes
    public var value: Bytes
    public var createRevision: Revision
    public var modRevision: Revision
    public var lease: LeaseID

    public init(
        key: Bytes, value: Bytes, createRevision: Revision, modRevision: Revision, lease: LeaseID
    ) {
        self.key = key
        self.value = value
        self.createRevision = createRevision
        self.modRevision = modRevision
        self.lease = lease
    }
}

/// All metadata records with a given key prefix at one revision, in key order.
public struct MetadataSnapshot: Hashable, Sendable {
    public var revision: Revision
    public var records: [MetadataRecord]

    public init(revision: Revision, records: [MetadataRecord]) {
        self.revision = revision
        self.records = records
    }
}
