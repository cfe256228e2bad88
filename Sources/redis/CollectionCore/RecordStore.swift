import KVBase
import ValueCore

/// One database's records, as a command on the leader sees them. Reads see earlier writes, and a failed command's
/// writes are undone.
///
/// Any call may throw because a limit is reached or a record is not available yet. Callers pass such errors on.
public protocol RecordStore: AnyObject {
    /// The time for expiry, which is constant during a command, transaction or script.
    var now: Timestamp { get }
    /// Whether collections may have pages. If false, each must fit into the record of its key.
    var allowsPages: Bool { get }
    /// Whether a page may exceed the size limit of values, to hold a large hash field. True from format version 7.
    var allowsLargeFields: Bool { get }
    /// Whether consumer groups may be created. True from format version 7.
    var allowsConsumerGroups: Bool { get }

    /// Reads a key's value; nil if it is missing or has expired. Throws `.isTable` for the name of a table.
    func value(of key: Bytes) throws(DatabaseError) -> NewValue?
    /// Sets a key's value, of at most `Limits.valueBytesMax` bytes, or deletes it for nil. The pages of a collection
    /// that is replaced or deleted may be left behind: a background sweep removes them.
    func setValue(_ value: NewValue?, of key: Bytes) throws(DatabaseError)

    /// Reads a page; nil if it is missing. `key` is that of the collection, and determines the shard.
    func page(_ page: PageID, of key: Bytes) throws(DatabaseError) -> Bytes?
    /// Writes a page of the collection at `key`, of at most `StoredValue.pageBytesMax` bytes, or deletes it for nil.
    func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) throws(DatabaseError)

    /// Counts memory, besides records and pages, that the command may keep until it ends. Throws if the command is out
    /// of memory or time. Each access to a record, a page or a tree checks both too, so a command needs this only for
    /// memory or time that is out of proportion to those.
    func reserve(_ byteCount: Int) throws(DatabaseError)
    /// Throws if writing `byteCount` bytes would exceed the command's limit, so that it need not prepare them first.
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
    public var allowsConsumerGroups: Bool { true }

    public func reserve(_ byteCount: Int) throws(DatabaseError) {}

    /// Throws if the command is out of time.
    public func checkTime() throws(DatabaseError) { try reserve(0) }

    public func checkWrite(of byteCount: Int) throws(DatabaseError) {}
}

public struct PageID: Hashable, Sendable {
    /// The number of the page that holds the name of the collection's key. The pages are live only while that key's
    /// value has their `owner` as its `StoredValue.pageOwner`.
    public static let keyPageNumber: UInt32 = 0

    /// The collection's ID: random, and never 0.
    public var owner: UInt64
    public var number: UInt32

    public init(owner: UInt64, number: UInt32) {
        self.owner = owner
        self.number = number
    }
}
