// What applying a log did to one record: of these a backup consists, besides pages.

import KVBase

/// One version of a key, or its end.
///
/// Versions of a key have rising sequencers, over splits, moves and merges too. One step of a log may change a key
/// several times with the same sequencer (a transaction): only the last of them is a version.
public struct RecordChange: Hashable, Sendable {
    public var table: TableID
    /// Routed (`Partitioning.routedKey`).
    public var key: Bytes
    public var sequencer: Sequencer
    /// The flags byte and what lies behind it, as `StoredRecord.body` has it. Nil: deleted; a tombstone is nil too.
    public var record: Bytes?

    public init(table: TableID, key: Bytes, sequencer: Sequencer, record: Bytes?) {
        self.table = table
        self.key = key
        self.sequencer = sequencer
        self.record = record
    }

    public init(copying change: ChangeList.Change) {
        self.init(
            table: change.table, key: Bytes(change.key), sequencer: change.sequencer,
            record: change.record.map { Bytes($0) })
    }

    /// The bytes are valid only inside `body`.
    public func withUnsafeChange<Failure: Error>(
        _ body: (ChangeList.Change) throws(Failure) -> Void
    ) throws(Failure) {
        try key.withUnsafeBufferPointer { (key) throws(Failure) in
            try (record ?? []).withUnsafeBufferPointer { (bytes) throws(Failure) in
                try body(
                    ChangeList.Change(
                        table: table, key: UnsafeRawBufferPointer(key), sequencer: sequencer,
                        record: record == nil ? nil : UnsafeRawBufferPointer(bytes)))
            }
        }
    }
}
