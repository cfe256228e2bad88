import KVBase

/// Says under which store ID an engine keeps the key ranges that stores have exchanged.
///
/// The node addresses records by *logical* keys, which begin with the ID of their replica's store. The engine keeps
/// them under *physical* keys, which differ only in that ID. The two are equal outside of `spans`.
///
/// Invariant: no two logical keys share a physical key. It holds because the only change is an exchange.
public struct StoreMap: Hashable, Sendable {
    public struct Span: Hashable, Sendable {
        /// Logical keys of one store. The range has an end.
        public var keys: KeyRange
        public var physical: StoreID

        public init(keys: KeyRange, physical: StoreID) {
            (self.keys, self.physical) = (keys, physical)
        }
    }

    /// A part of a logical range that is also contiguous in the engine.
    public struct Piece: Hashable, Sendable {
        public var logical: KeyRange
        /// Nil if the keys are stored as they are.
        public var store: StoreID?

        public var physical: KeyRange { store.map { logical.withoutStore.inStore($0) } ?? logical }
    }

    /// The spans are sorted and disjoint.
    public private(set) var spans: [Span]
    /// Bit n is set if a store whose ID is n modulo 64 has a span. Most lookups end here.
    private var stores: UInt64 = 0

    /// Creates a map without validating it. Unless `spans` come from a valid map, the caller must check `isOneToOne`.
    public init(_ spans: [Span] = []) {
        self.spans = spans.sorted { compareBytes($0.keys.start, $1.keys.start) < 0 }
        for span in spans { stores |= span.keys.start.withUnsafeBytes(Self.bit) }
    }

    public var isEmpty: Bool { stores == 0 }

    /// Checks the invariant: the spans must only permute the keys that they cover.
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

    /// False if no key of this key's store is remapped.
    public func mayRemap(_ key: UnsafeRawBufferPointer) -> Bool { stores & Self.bit(key) != 0 }

    /// Returns nil if the key is stored as it is.
    public func physicalStore(of key: UnsafeRawBufferPointer) -> StoreID? {
        guard mayRemap(key) else { return nil }
        let index = firstSpan(endingAfter: key)
        guard index < spans.count,
            spans[index].keys.start.withUnsafeBytes({ compareBytes($0, key) }) <= 0
        else { return nil }
        return spans[index].physical
    }

    /// Whether some key in the range is remapped. A nil `to` is the end of all keys.
    public func remaps(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?) -> Bool {
        let index = firstSpan(endingAfter: from)
        guard index < spans.count else { return false }
        guard let to else { return true }
        return spans[index].keys.start.withUnsafeBytes { compareBytes($0, to) } < 0
    }

    /// Returns the pieces in logical order. They cover the range exactly.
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

    /// Gives each of the two stores what the other has in `range`, whose keys have no store ID.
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
    /// Decodes an engine record in `StorageLayout.spanRange`.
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
