import KVBase

extension StoreUpgrade {
    private static let clusterKey = Bytes("controller/cluster".utf8)
    private static let securityKey = Bytes("security".utf8)
    private static let sinceKey = Bytes("setting/upgrade.since".utf8)
    private static let closingKey = Bytes("setting/upgrade.closing".utf8)

    /// Returns the transaction that raises the metadata, or nil if it needs no upgrade. Throws if it needs one that is
    /// not allowed.
    ///
    /// `record` must read the committed metadata, because a replica's snapshot can be older than its log. `security`
    /// has the changes that store this controller's own security state, and is empty if it has none.
    public func metadataTransaction(
        security: [MetadataChange], record: (Bytes) -> MetadataRecord?
    ) throws(DatabaseError) -> MetadataTransaction? {
        guard record(Self.clusterKey) != nil else { return nil }
        let stored = record(FormatVersionMarker.key)
        let found = try stored.map { (stored) throws(DatabaseError) in
            try FormatVersionMarker(stored.value)
        }
        guard let marker = try replacement(for: found, in: "the metadata") else { return nil }
        var transaction = MetadataTransaction()
        transaction.comparisons = [FormatVersionMarker.key, Self.securityKey].map {
            .init(key: $0, modRevision: record($0)?.modRevision ?? .none)
        }
        transaction.changes = [
            .put(key: FormatVersionMarker.key, value: marker.encode(), lease: .none)
        ]
        // These would otherwise count towards the version after the lowest.
        for key in [Self.sinceKey, Self.closingKey] where record(key) != nil {
            transaction.changes.append(.delete(key: key))
        }
        // Releases 0.3 and 0.4 created a cluster at format version 1, and raised it with a waiting period that starts
        // at 0. They stored the security state only on the way, so without it the cluster would now pass for open.
        let isBeingCreated = record(Self.sinceKey)?.value.starts(with: "0,".utf8) == true
        if isBeingCreated, record(Self.securityKey) == nil { transaction.changes += security }
        return transaction
    }
}
