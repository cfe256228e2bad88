// One change to one record. A backup consists of these changes and of pages.

import KVBase

/// One version of a key, or its deletion.
///
/// A key's versions have increasing sequencers, even across splits, moves and merges. If a
/// transaction changes a key several times under one sequencer, only the last change counts.
public struct RecordChange: Hashable, Sendable {
    public var table: TableID
    /// The routed key; see `Partitioning.routedKey`.
    public var key: Bytes
    public var sequencer: Sequencer
    /// The new record: its flags byte and the bytes after it, as in `StoredRecord.body`. Nil if the key was deleted.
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

    /// Calls `body` with a view of this change, whose bytes are valid only during the call.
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
