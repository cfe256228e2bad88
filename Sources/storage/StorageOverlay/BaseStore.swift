// The interface of the sorted on-disk store below an engine's overlay. It is written rarely, in
// large batches.

import KVBase
import StorageAPI

/// The read operations that an on-disk store and its snapshots (`BaseState`) have in common.
public protocol BaseReader: AnyObject, Sendable {
    /// Calls `body` with the value of `key`, or with nil if there is none.
    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R

    /// Calls `body` with an unpositioned cursor. It need not go beyond `to`, and may give up after
    /// skipping about `deletedMax` tombstones.
    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError)
}

/// Iterates forward over an on-disk store. Keys and values are valid until the next move.
public protocol BaseCursor: AnyObject {
    var isValid: Bool { get }
    /// The current key. Like `value` and `next`, it requires `isValid`.
    var key: UnsafeRawBufferPointer { get }
    var value: UnsafeRawBufferPointer { get }
    /// Moves to the first record whose key is not below `from`.
    func seek(_ from: UnsafeRawBufferPointer) throws(DatabaseError)
    func next() throws(DatabaseError)
    /// The number of tombstones that the cursor has skipped.
    var deletedCount: Int { get }
    /// The last key examined if the cursor gave up after too many tombstones, which also makes `isValid` false;
    /// otherwise nil.
    var stop: Bytes? { get }
}

public protocol BaseState: BaseReader {
    /// Releases the snapshot; no call may follow.
    func release()
}

/// The sorted on-disk store below an engine's in-memory overlay of recent writes. The engine's owner thread reads it,
/// and one other thread writes.
public protocol BaseStore: BaseReader {
    /// Returns a snapshot of the store, which any thread may read, one at a time.
    func state() throws(DatabaseError) -> any BaseState

    /// Calls `body` with a short-lived reader of the current records, on a thread that is not the
    /// owner's.
    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError)

    /// Makes the changes durable atomically. They may be written again after a transient fault. A write that does
    /// not fit on the disk fails instead of waiting, because the log or a deletion may need the space that it took.
    func write(_ writes: FrozenWrites) throws(DatabaseError)

    /// Whether one write can delete ranges of any size at little cost.
    var deletesRangesInOneWrite: Bool { get }

    /// Does the slow preparation for writing a slice. It is called before the lock that blocks checkpoints is taken.
    func prepare(for slice: Slice)

    /// Returns the leading part of `ranges` to delete first, if deleting them all at once would keep checkpoints
    /// waiting; otherwise nil.
    func firstPart(toClear ranges: [KeyRange]) throws(DatabaseError) -> [KeyRange]?

    /// Writes a valid slice durably. After an error, only a prefix of it may have been written. It does not wait for
    /// disk space.
    func write(_ slice: Slice) throws(DatabaseError)

    /// Tells the store that a checkpoint has written `bytes` of keys and values, possibly 0. It is called on the
    /// checkpoint's thread.
    func didCheckpoint(bytes: Int) throws(DatabaseError)

    /// Whether a memtable of size `writes` is large enough to be closed, given the unflushed `earlier` ones.
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool

    /// Whether a write is waiting for disk space or descriptors.
    var lacksSpace: Bool { get }

    /// Why the store currently accepts writes slowly or not at all; nil if it accepts them at full speed.
    var obstacle: WriteStallReason? { get }

    /// Estimates each range's size on disk. This and the following methods behave like those of `StorageEngine`.
    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]?
    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError)
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) throws(DatabaseError)
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool
    var statistics: EngineStatistics { get }
    func endWaiting()
    func close()
}

extension BaseStore {
    public var deletesRangesInOneWrite: Bool { false }
    public func prepare(for slice: Slice) {}
    public func firstPart(toClear ranges: [KeyRange]) -> [KeyRange]? { nil }
    public func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? { nil }
}
