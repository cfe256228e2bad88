// The records of one database, as a command that runs on the leader sees them.

import KVBase
import ValueCore

/// The records that commands work on. Reads see earlier writes, and a failed command's are undone.
///
/// Any call may throw because a limit is reached or a record is not available yet. Callers pass such errors on.
public protocol RecordStore: AnyObject {
    /// The time for expiry, which is constant during a command, transaction or script.
    var now: Timestamp { get }
    /// If false, every collection must fit into the record of its key.
    var allowsPages: Bool { get }
    /// False before format version 7, when a page can be no larger than other values.
    var allowsLargeFields: Bool { get }

    /// Nil if the key is missing or has expired. Throws `.isTable` for the name of a table.
    func value(of key: Bytes) throws(DatabaseError) -> NewValue?
    /// Nil deletes. The content has at most `Limits.valueBytesMax` bytes. The pages of a collection that is replaced
    /// or deleted may be left behind: a sweep removes them.
    func setValue(_ value: NewValue?, of key: Bytes) throws(DatabaseError)

    /// Reads a page; nil if it is missing. `key` is that of the collection, and determines the shard.
    func page(_ page: PageID, of key: Bytes) throws(DatabaseError) -> Bytes?
    /// Nil deletes. The content has at most `StoredValue.pageBytesMax` bytes.
    func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) throws(DatabaseError)

    /// Counts work that reads and writes do not reflect, in bytes processed. Throws at the limit.
    func charge(_ byteCount: Int) throws(DatabaseError)
    /// Fails as a write of that size would, so that a command need not prepare it first.
    func checkWrite(of byteCount: Int) throws(DatabaseError)
    /// Returns a number from a seeded generator.
    func nextRandom() -> UInt64
    /// Returns a sequencer higher than all that clients have seen, and lower than those of later writes.
    func nextSequencer() -> Sequencer
    /// Returns the record's sequencer, or a new one if its last write has none yet. Precondition:
    /// the key has a value.
    func sequencer(of key: Bytes) throws(DatabaseError) -> Sequencer
}

extension RecordStore {
    public var allowsLargeFields: Bool { true }

    public func checkWrite(of byteCount: Int) throws(DatabaseError) {}
}

public struct PageID: Hashable, Sendable {
    /// The content of this page is the collection's current key. A collection is live only while the value of that key
    /// has its ID as `StoredValue.pageOwner`.
    public static let keyPageNumber: UInt32 = 0

    /// The collection's ID: random, and never 0.
    public var owner: UInt64
    public var number: UInt32

    public init(owner: UInt64, number: UInt32) {
        self.owner = owner
        self.number = number
    }
}
