// The interface of the sorted on-disk store below an engine's overlay. It is written rarely, in
// large batches.

import KVBase
import StorageAPI

/// Reading, alike for a store and for a state of one.
public protocol BaseReader: AnyObject, Sendable {
    /// Lends the value of `key`, nil when there is none.
    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R

    /// Lends an unpositioned cursor. It need not go beyond `to`, and may give up after skipping
    /// about `deletedMax` tombstones.
    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError)
}

/// Walks forward. What it lends is valid until the next move.
public protocol BaseCursor: AnyObject {
    var isValid: Bool { get }
    /// Precondition, for the value and `next` too: `isValid`.
    var key: UnsafeRawBufferPointer { get }
    var value: UnsafeRawBufferPointer { get }
    /// Moves to the first record whose key is not below `from`.
    func seek(_ from: UnsafeRawBufferPointer) throws(DatabaseError)
    func next() throws(DatabaseError)
    /// How many deleted records it has passed over.
    var deletedCount: Int { get }
    /// The last key that it looked at before it gave up; then it is not valid.
    var stop: Bytes? { get }
}

public protocol BaseState: BaseReader {
    /// Ends the state; no call may follow.
    func release()
}

/// The on-disk store below the overlay. The owner reads, and one other thread writes.
public protocol BaseStore: BaseReader {
    /// A state for any thread, one at a time.
    func state() throws(DatabaseError) -> any BaseState

    /// Lends the present records to a thread that is not the owner's, for a moment.
    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError)

    /// Makes the changes durable atomically. They may be written again after a transient fault. The
    /// owner's thread does not wait for disk space.
    func write(_ writes: FrozenWrites, waitsForSpace: Bool) throws(DatabaseError)

    /// Does the slow work before `write` that need not keep checkpoints waiting.
    func prepare(for slice: Slice)

    /// The first part of `ranges`, if deleting them all at once would keep checkpoints waiting; otherwise nil.
    func firstPart(toClear ranges: [KeyRange]) throws(DatabaseError) -> [KeyRange]?

    /// Makes a valid slice durable; after an error, a prefix of it. Does not wait for room.
    func write(_ slice: Slice) throws(DatabaseError)

    /// Called on the checkpoint's thread after it has written `bytes` of keys and values, possibly
    /// 0.
    func didCheckpoint(bytes: Int) throws(DatabaseError)

    /// Whether `writes`, following `earlier` ones, have reached the size to write at once.
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool

    /// Whether a write is waiting for disk space or descriptors.
    var lacksSpace: Bool { get }

    /// Why it takes no writes at present, or only slowly; nil: it does.
    var obstacle: WriteStallReason? { get }

    /// This and the following methods behave like those of `StorageEngine`.
    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]?
    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError)
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) throws(DatabaseError)
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool
    var statistics: EngineStatistics { get }
    func endWaiting()
    func close()
}

extension BaseStore {
    public func prepare(for slice: Slice) {}
    public func firstPart(toClear ranges: [KeyRange]) -> [KeyRange]? { nil }
    public func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? { nil }
}
