import KVBase

/// Maps key ranges that were handed over from one replica's store to another, without being rewritten, to the store ID
/// under which the engine still keeps them.
///
/// The node addresses records by *logical* keys, which begin with the ID of their replica's store. The engine keeps
/// them under *physical* keys, which differ only in that ID. The two are equal outside of `spans`.
///
/// Invariant: no two logical keys share a physical key. It holds because the map changes only by `exchange`, which
/// swaps a range between two stores.
public struct StoreMap: Hashable, Sendable {
    public struct Span: Hashable, Sendable {
        /// The range of logical keys, all of one store, that the engine keeps under the store ID `physical`. The range
        /// always has an end.
        public var keys: KeyRange
        public var physical: StoreID

        public init(keys: KeyRange, physical: StoreID) {
            (self.keys, self.physical) = (keys, physical)
        }
    }

    /// A part of a logical range that is also contiguous in the engine.
    public struct Piece: Hashable, Sendable {
        public var logical: KeyRange
        /// The store ID under which the engine keeps these keys, or nil if they are not remapped.
        public var store: StoreID?

        public var physical: KeyRange { store.map { logical.withoutStore.inStore($0) } ?? logical }
    }

    /// The remapped ranges of logical keys, sorted and disjoint.
    public private(set) var spans: [Span]
    /// A filter of the stores that have remapped keys: bit n is set if a store whose ID is n modulo 64 has a span. It
    /// answers most lookups without a search.
    private var stores: UInt64 = 0

    /// Creates a map without validating it. Unless `spans` come from a valid map, the caller must check `isOneToOne`.
    public init(_ spans: [Span] = []) {
        self.spans = spans.sorted { compareBytes($0.keys.start, $1.keys.start) < 0 }
        for span in spans { stores |= span.keys.start.withUnsafeBytes(Self.bit) }
    }

    public var isEmpty: Bool { stores == 0 }

    /// Whether no two logical keys share a physical key. This holds if the spans do not overlap, and their physical
    /// ranges cover exactly the same keys as their logical ranges.
    public var isOneToOne: Bool {
        func union(_ ranges: [KeyRange]) -> [KeyRange]? {
            var joined: [KeyRange] = []
            for range in ranges.sorted(by: { compareBytes($0.start, $1.start) < 0 }) {
                if joined.last?.overlaps(range) == true { return nil }
                if joined.last?.end == range.start {
                    joined[joined.count - 1].end = range.end
                } else {
                    joined.append(range)
                }
            }
            return joined
        }
        guard let logical = union(spans.map(\.keys)) else { return false }
        return logical == union(spans.map { $0.keys.withoutStore.inStore($0.physical) })
    }

    /// A quick test of whether the engine may keep `key` under another store ID. False means that no key of its store
    /// is remapped; true may be a false positive.
    public func mayRemap(_ key: UnsafeRawBufferPointer) -> Bool { stores & Self.bit(key) != 0 }

    /// Returns the store ID under which the engine keeps the logical key `key`, or nil if the key is not remapped.
    public func physicalStore(of key: UnsafeRawBufferPointer) -> StoreID? {
        guard mayRemap(key) else { return nil }
        let index = firstSpan(endingAfter: key)
        guard index < spans.count,
            spans[index].keys.start.withUnsafeBytes({ compareBytes($0, key) }) <= 0
        else { return nil }
        return spans[index].physical
    }

    /// Whether the engine keeps any logical key in the range from `from` up to `to` under another store ID. A nil `to`
    /// means no upper bound.
    public func remaps(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?) -> Bool {
        let index = firstSpan(endingAfter: from)
        guard index < spans.count else { return false }
        guard let to else { return true }
        return spans[index].keys.start.withUnsafeBytes { compareBytes($0, to) } < 0
    }

    /// Splits a range of logical keys into parts that are each contiguous in the engine. The parts are in logical key
    /// order, and cover the range exactly.
    public func pieces(of range: KeyRange) -> [Piece] {
        var pieces: [Piece] = []
        var rest = range
        let first = range.start.withUnsafeBytes { firstSpan(endingAfter: $0) }
        for span in spans[first...] {
            guard span.keys.overlaps(rest), let spanEnd = span.keys.end else { break }
            if compareBytes(rest.start, span.keys.start) < 0 {
                pieces.append(Piece(logical: KeyRange(start: rest.start, end: span.keys.start)))
                rest.start = span.keys.start
            }
            let end = rest.contains(spanEnd) ? spanEnd : rest.end ?? spanEnd
            pieces.append(
                Piece(logical: KeyRange(start: rest.start, end: end), store: span.physical))
            rest.start = end
        }
        return rest.isEmpty ? pieces : pieces + [Piece(logical: rest)]
    }

    /// Swaps the records in `range` between the stores `one` and `other`, by changing only this map. The keys of
    /// `range` have no store ID prefix.
    public mutating func exchange(_ range: KeyRange, between one: StoreID, and other: StoreID) {
        precondition(range.end != nil && one != other)
        let exchanged = [range.inStore(one), range.inStore(other)]
        var next = spans.flatMap { span in
            span.keys.without(exchanged).map { Span(keys: $0, physical: span.physical) }
        }
        for (giver, taker) in [(one, other), (other, one)] {
            for piece in pieces(of: range.inStore(giver)) where piece.store != taker {
                next.append(
                    Span(
                        keys: piece.logical.withoutStore.inStore(taker),
                        physical: piece.store ?? giver))
            }
        }
        self = StoreMap(next)
        joinNeighbours()
    }

    private mutating func joinNeighbours() {
        var joined: [Span] = []
        for span in spans {
            if let last = joined.last, last.physical == span.physical,
                last.keys.end == span.keys.start
            {
                joined[joined.count - 1].keys.end = span.keys.end
            } else {
                joined.append(span)
            }
        }
        spans = joined
    }

    private func firstSpan(endingAfter key: UnsafeRawBufferPointer) -> Int {
        var (low, high) = (0, spans.count)
        while low < high {
            let middle = (low + high) / 2
            let endsAfter = spans[middle].keys.end?.withUnsafeBytes { compareBytes(key, $0) < 0 }
            if endsAfter == false { low = middle + 1 } else { high = middle }
        }
        return low
    }

    private static func bit(_ key: UnsafeRawBufferPointer) -> UInt64 {
        let last = StorageLayout.storeByteCount - 1
        return key.count > last ? 1 << UInt64(key[last] & 63) : 0
    }
}

extension StoreMap.Span {
    /// Decodes a remapped range from the key and value of its engine record, which lies in `StorageLayout.spanRange`.
    public init(_ key: Bytes, _ value: Bytes) throws(DatabaseError) {
        let start = Bytes(key.dropFirst(StorageLayout.spanRange.start.count))
        self = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
            let physical: StoreID = try reader.read()
            return Self(
                keys: KeyRange(start: start, end: try reader.readBytes()), physical: physical)
        }
        let count = StorageLayout.storeByteCount
        guard !keys.isEmpty, keys.start.count > count,
            keys.start.prefix(count) == keys.end?.prefix(count)
        else {
            throw DatabaseError(StorageFault.damaged, "a record of a handed-over range is corrupt")
        }
    }

    public var recordKey: Bytes { StorageLayout.spanRange.start + keys.start }

    public var recordValue: Bytes {
        var writer = ByteWriter()
        writer.write(physical)
        writer.write(keys.end ?? [])
        return writer.bytes
    }
}
