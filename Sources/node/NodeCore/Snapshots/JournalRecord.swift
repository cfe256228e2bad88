// One record of a change journal: the keys and ranges that an applied batch changed.
//
// Value: the header, then for each change a key and, if it starts a range, the end of that.

import KVBase
import ReplicationCore

public struct JournalHeader: Sendable {
    /// The replica's position before and after the batch. Replicas cut the log into different batches.
    public var before: LogPosition
    public var after: LogPosition
    /// Whether the batch changed the group's state, and so may hold a membership change.
    public var changesState: Bool
    /// The cumulative bytes of all batches in this journal, including values, before and after this one.
    public var written: Range<UInt64>

    public init(
        before: LogPosition, after: LogPosition, changesState: Bool, written: Range<UInt64>
    ) {
        (self.before, self.after) = (before, after)
        self.changesState = changesState
        self.written = written
    }

    /// Returns whether `position`, which some replica has applied, is certainly in this batch or immediately before it.
    ///
    /// Applied logs fork only in an unsafe quorum recovery, at a membership entry of a new term. In a batch that may
    /// hold such an entry, it is not known where the old term ends.
    public func contains(_ position: LogPosition) -> Bool {
        if position == before || position == after { return true }
        guard before.index < position.index, position.index < after.index else { return false }
        let lowestTerm = changesState ? after.term : before.term
        return lowestTerm <= position.term && position.term <= after.term
    }

    public func encode(into writer: inout ByteWriter) {
        for position in [before, after] {
            writer.write(position.index)
            writer.write(position.term)
        }
        writer.write(changesState)
        writer.write(written.lowerBound)
        writer.write(written.upperBound)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        before = LogPosition(index: try reader.read(), term: try reader.read())
        after = LogPosition(index: try reader.read(), term: try reader.read())
        changesState = try reader.readBool()
        let (lower, upper) = (try reader.readUInt64(), try reader.readUInt64())
        guard lower <= upper else {
            throw DatabaseError(
                .malformed,
                "cannot continue the snapshot transfer: the source's journal of concurrent "
                    + "writes is corrupt")
        }
        written = lower..<upper
    }
}

extension ByteWriter {
    /// Appends a changed storage key to a journal record.
    public mutating func write(changedKey key: UnsafeRawBufferPointer) {
        write(UnsafeRawBufferPointer(rebasing: key[StorageLayout.storeByteCount...]))
        write(Bytes?.none)
    }

    /// Appends a changed range of storage keys. Precondition: the range has an end.
    public mutating func write(changedRange range: KeyRange) { write(range.withoutStore) }
}

extension ByteReader {
    /// Reads one change of a journal record: a single key if `end` is nil, and otherwise a key range.
    mutating func readChange() throws(DatabaseError) -> (key: UnsafeRawBufferPointer, end: Bytes?) {
        (try readSlice(), try readOptionalBytes())
    }
}
