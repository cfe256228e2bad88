// The records of a simulated controller's metadata store.

import KVBase

struct SimulatedMetadata {
    private(set) var revision = Revision.none
    var records: [Bytes: MetadataRecord] = [:]

    init(revision: Revision = .none, records: [MetadataRecord] = []) {
        self.revision = revision
        for record in records { self.records[record.key] = record }
    }

    var snapshot: MetadataSnapshot {
        MetadataSnapshot(
            revision: revision,
            records: records.values.sorted { compareBytes($0.key, $1.key) < 0 })
    }

    /// Applies a transaction without evaluating its comparisons.
    mutating func apply(_ transaction: MetadataTransaction) {
        revision = revision.next()
        for change in transaction.changes {
            switch change {
            case .put(let key, let value, let lease):
                records[key] = MetadataRecord(
                    key: key, value: value,
                    createRevision: records[key]?.createRevision ?? revision,
                    modRevision: revision, lease: lease)
            case .delete(let key): records[key] = nil
            }
        }
    }
}
