import KVBase
import ValueCore

/// One database's records, as a command on the leader sees them. Reads see earlier writes, and a failed command's
/// writes are undone.
///
/// Any call may throw because a limit is reached or a record is not available yet. Callers pass such errors on.
public protocol RecordStore: AnyObject {
    /// The current time for expiry checks. It is constant during a command, transaction or script.
    var now: Timestamp { get }
    /// Whether collections may have pages. If false, each must fit into the record of its key.
    var allowsPages: Bool { get }
    /// The cluster's format version, which limits what may be written.
    var formatVersion: FormatVersion { get }

    /// Reads a key's value; nil if it is missing or has expired. Throws `.isTable` for the name of a table.
    func value(of key: Bytes) throws(DatabaseError) -> NewValue?
    /// Sets a key's value, of at most `Limits.valueBytesMax` bytes, or deletes it for nil. The pages of a collection
    /// that is replaced or deleted may be left behind: a background sweep removes them.
    func setValue(_ value: NewValue?, of key: Bytes) throws(DatabaseError)

    /// Reads a page of the collection at `key`; nil if the page is missing. `key` determines the shard.
    func page(_ page: PageID, of key: Bytes) throws(DatabaseError) -> Bytes?
    /// Writes a page of the collection at `key`, or deletes it if `content` is nil. `content` may have at most
    /// `StoredValue.pageBytesMax` bytes.
    func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) throws(DatabaseError)

    /// Charges `byteCount` bytes, which the command may keep until it ends, to its memory limit. Throws if the command
    /// is out of memory or time. Each access to a record, page or tree also checks both limits, so call this only for
    /// memory or time that is out of proportion to those accesses.
    func reserve(_ byteCount: Int) throws(DatabaseError)
    /// Throws if writing `byteCount` bytes would exceed the command's write limit. This lets a command fail before it
    /// builds the data.
    func checkWrite(of byteCount: Int) throws(DatabaseError)
    /// Returns a pseudorandom number from a seeded generator.
    func nextRandom() -> UInt64
    /// Returns a sequencer that is higher than every sequencer that clients have seen, and lower than the sequencers of
    /// later writes.
    func nextSequencer() -> Sequencer
    /// Returns the sequencer of the record at `key`, or a new one if the record's last write has not been given one
    /// yet. Precondition: the key has a value.
    func sequencer(of key: Bytes) throws(DatabaseError) -> Sequencer
    /// Like `sequencer(of:)`, but for a client, whose later conditions must match it. If an earlier write has not been
    /// given its sequencer yet, this throws, and the command runs again later.
    func committedSequencer(of key: Bytes) throws(DatabaseError) -> Sequencer
}

extension RecordStore {
    public var formatVersion: FormatVersion { .highest }

    public func reserve(_ byteCount: Int) throws(DatabaseError) {}

    /// Throws if the command is out of time.
    public func checkTime() throws(DatabaseError) { try reserve(0) }

    public func checkWrite(of byteCount: Int) throws(DatabaseError) {}

    public func committedSequencer(of key: Bytes) throws(DatabaseError) -> Sequencer {
        try sequencer(of: key)
    }
}

public struct PageID: Hashable, Sendable {
    /// The number of the page that holds the name of the collection's key. A collection's pages are live only while the
    /// value at that key has their `owner` ID as its `StoredValue.pageOwner`.
    public static let keyPageNumber: UInt32 = 0

    /// The collection's ID: random, and never 0.
    public var owner: UInt64
    public var number: UInt32

    public init(owner: UInt64, number: UInt32) {
        self.owner = owner
        self.number = number
    }
}
