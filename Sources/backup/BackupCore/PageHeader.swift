// Pages: all records of a range of keys, as one view of an engine has them.

import KVBase
import ReplicationCore
import ShardCore

/// The description of a page, which is a full copy of a key range. Pages are taken only of shards in the `owned` state,
/// since a shard that is still being moved in lacks records.
public struct PageHeader: Hashable, Sendable, ByteCodable {
    public var table: TableID
    public var partitioning: Partitioning
    /// The routed keys that the page covers. It has every record in this range, even expired ones, but nothing for
    /// deleted keys.
    public var range: KeyRange
    public var group: GroupID
    /// The last log entry that the page includes.
    public var position: LogPosition
    /// The highest sequencer of the log entries up to `position`, like `GroupRun.mark`. The page reflects all changes
    /// of its key range up to this sequencer, including deletes.
    public var floor: Sequencer
    public var records: UInt64
    /// The `RecordDigest.value` of the records.
    public var digest: UInt64
    /// The shard's owners if the page is of a quorum replica, and otherwise nil.
    public var ownership: Ownership?

    public init(
        table: TableID, partitioning: Partitioning, range: KeyRange, group: GroupID,
        position: LogPosition, floor: Sequencer, records: UInt64, digest: UInt64,
        ownership: Ownership? = nil
    ) {
        self.table = table
        self.partitioning = partitioning
        self.range = range
        self.group = group
        self.position = position
        self.floor = floor
        self.records = records
        self.digest = digest
        self.ownership = ownership
    }
}

/// A backup page (a full copy of a key range): the name and size of its object, and its header.
public struct StoredPage: Hashable, Sendable {
    /// The name of the page's object.
    public var name: String
    /// The size of the page's object, in bytes.
    public var bytes: UInt64
    public var header: PageHeader

    public init(name: String, bytes: UInt64, header: PageHeader) {
        self.name = name
        self.bytes = bytes
        self.header = header
    }
}
