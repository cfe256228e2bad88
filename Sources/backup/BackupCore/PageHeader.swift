// Pages: all records of a range of keys, as one view of an engine has them.

import KVBase
import ReplicationCore
import ShardCore

/// What a page says of itself. It is taken of an `owned` shard only: what is still being copied lacks records.
public struct PageHeader: Hashable, Sendable {
    public var table: TableID
    public var partitioning: Partitioning
    /// Of routed keys. Every record in it is in the page, those that are over too, tombstones are not.
    public var range: KeyRange
    public var group: GroupID
    /// The last entry that the view holds.
    public var position: LogPosition
    /// The highest sequencer that entries up to there were logged with, as `GroupRun.mark`. Changes of the range up to
    /// it are in the page, deletes too.
    public var floor: Sequencer
    public var records: UInt64
    /// `RecordDigest.value` over the records.
    public var digest: UInt64
    /// Every page of a stream has it, and no other one.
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

/// A page as a listing of the backup has it.
public struct StoredPage: Hashable, Sendable {
    /// Of its object.
    public var name: String
    /// Of its object.
    public var bytes: UInt64
    public var header: PageHeader

    public init(name: String, bytes: UInt64, header: PageHeader) {
        self.name = name
        self.bytes = bytes
        self.header = header
    }
}
