import KVBase

extension RevisionedState {
    /// Creates a state whose only record is the marker of `formatVersion`. `program` is the release version of the
    /// program that writes the marker.
    public init(formatVersion: FormatVersion, program: String) {
        let marker = FormatVersionMarker(formatVersion: formatVersion.rawValue, version: program)
        let record = MetadataRecord(
            key: FormatVersionMarker.key, value: marker.encode(), createRevision: Revision(1),
            modRevision: Revision(1), lease: .none)
        self.init(
            revision: Revision(1), records: [record], leases: [], leaseHighest: .none, now: .origin)
    }

    /// The record of the finalized format version, which is nil in an empty state and in one of release 0.1.
    public var formatMarker: FormatVersionMarker? {
        self.get(FormatVersionMarker.key).flatMap { try? FormatVersionMarker($0.value) }
    }

    public var formatVersion: FormatVersion {
        formatMarker.map { FormatVersion(stored: $0.formatVersion) ?? .highest } ?? .lowest
    }
}
