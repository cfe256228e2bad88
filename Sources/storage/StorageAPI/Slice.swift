// Sorted records that an engine writes directly into its store.

import KVBase

public struct Slice: Sendable {
    /// Whether an incoming value replaces the stored value of the same key.
    public typealias Replaces =
        @Sendable (_ stored: UnsafeRawBufferPointer, _ incoming: UnsafeRawBufferPointer) -> Bool

    /// After this many consecutive stored records that the slice lacks, `merged` seeks instead of stepping, so that its
    /// cost follows the size of the slice, not of the key range.
    private static let mergeStepsMax = 64

    /// A record's storage key is this prefix followed by its key in the block.
    public let prefix: Bytes
    /// Ranges of storage keys that are deleted before the records are written. They must have ends.
    public let cleared: [KeyRange]
    /// The records, in key order. No block is empty.
    public let blocks: [RecordBlock]
    /// The indexes, among all records of the slice, of the records that `merged` has dropped, in ascending order.
    private(set) var dropped: [Int] = []

    public init(prefix: Bytes, cleared: [KeyRange] = [], blocks: [RecordBlock]) {
        self.prefix = prefix
        self.cleared = cleared.filter { !$0.isEmpty }
        self.blocks = blocks.filter { !$0.isEmpty }
    }

    /// The size of the keys and values in the blocks.
    public var byteCount: Int { blocks.reduce(0) { $0 + $1.byteCount } }

    /// The smallest range of storage keys that contains its records; nil without records.
    public var span: KeyRange? {
        guard let first = blocks.first?.firstKey, let last = blocks.last?.lastKey else {
            return nil
        }
        return KeyRange(start: prefix + first, end: prefix + last + [0])
    }

    /// Throws `.malformed` if the records are not sorted, a storage key is empty, or a cleared range has no end. A
    /// store would otherwise report such a slice as a failed write.
    public func validate() throws(DatabaseError) {
        guard blocks.allSatisfy(\.isAscending),
            zip(blocks, blocks.dropFirst()).allSatisfy({
                compareBytes($0.lastKey!, $1.firstKey!) < 0
            })
        else {
            throw DatabaseError(
                .malformed, "corrupt data transfer: the records of a chunk are not sorted")
        }
        guard span?.start.isEmpty != true else {
            throw DatabaseError(
                .malformed, "corrupt data transfer: a chunk has an empty storage key")
        }
        guard cleared.allSatisfy({ $0.end != nil }) else {
            throw DatabaseError(
                .malformed, "corrupt data transfer: a chunk deletes a key range that has no end key"
            )
        }
    }

    /// Returns the slice without the records that must not overwrite the record in `store`, because `replaces` returns
    /// false for their two values. Deletions, and values in cleared ranges, are always kept.
    public func merged(
        with store: any EngineReader, replaces: Replaces
    ) throws(DatabaseError) -> Slice {
        guard let end = span?.end else { return self }
        var merged = self
        let incoming = SliceCursor(self)
        var steps = 0
        func visit(_ key: UnsafeRawBufferPointer, _ stored: UnsafeRawBufferPointer) -> Bool {
            while incoming.isValid, compareBytes(incoming.key, key) <= 0 {
                if compareBytes(incoming.key, key) == 0, let value = incoming.value,
                    !replaces(stored, value), !cleared.contains(where: { $0.contains(key) })
                {
                    merged.dropped.append(incoming.ordinal)
                }
                incoming.next()
                steps = 0
            }
            steps += 1
            return incoming.isValid && steps < Self.mergeStepsMax
        }
        repeat {
            steps = 0
            try Bytes(incoming.key).withRawBytes { (from) throws(DatabaseError) in
                try end.withRawBytes { (to) throws(DatabaseError) in
                    try store.scan(from: from, to: to, visit)
                }
            }
        } while steps == Self.mergeStepsMax
        return merged
    }
}
