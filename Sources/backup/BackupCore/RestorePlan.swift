// What a restore reads.

import KVBase
import ShardCore

public struct RestorePlan: Hashable, Sendable {
    /// A range of keys with one page below it.
    public struct Piece: Hashable, Sendable {
        public var range: KeyRange
        /// Nil: the range began without a record.
        public var page: StoredPage?
        /// Changes up to here are in the page, and are left out.
        public var floor: Sequencer
        /// The state is the one of this moment.
        public var moment: Sequencer
        /// The group that owned the keys then, or last before a gap that is skipped; `.none` if that is unknown.
        public var owner: GroupID

        /// Without the page and the changes that precede a flush.
        func starting(at flush: Sequencer?) -> Piece {
            guard let flush else { return self }
            return Piece(
                range: range, page: nil, floor: flush.previous, moment: moment, owner: owner)
        }
    }

    public var table: TableID
    public var partitioning: Partitioning
    /// In order of keys, one next to the other.
    public var pieces: [Piece]
    /// Those with changes for some piece. Others of its keys may be in them too.
    public var changes: [ChangePart]

    var objects: Set<String> { Set(pieces.compactMap(\.page?.name) + changes.map(\.name)) }

    /// Of the objects that are read.
    public var bytes: UInt64 {
        let pages = Dictionary(
            pieces.compactMap { piece in piece.page.map { ($0.name, $0.bytes) } },
            uniquingKeysWith: { first, _ in first })
        return changes.reduce(pages.values.reduce(0, +)) { $0 + $1.bytes }
    }

    /// The plan for the keys from `start` on.
    public func suffix(from start: Bytes) -> RestorePlan {
        let rest = KeyRange(start: start, end: nil)
        var plan = self
        plan.pieces = pieces.filter { $0.range.overlaps(rest) }
        if let first = plan.pieces.first { plan.pieces[0].range = first.range.common(with: rest) }
        return plan
    }

    /// The pieces that have keys of the range. There may be many thousands.
    public func pieces(in range: KeyRange) -> ArraySlice<Piece> {
        pieces[(pieces.lastIndex(startingUpTo: range.start) ?? 0)...].prefix {
            $0.range.overlaps(range)
        }
    }

    /// The lowest moment of all pieces, and the highest: they differ unless one point was asked for.
    public var moments: ClosedRange<Sequencer> {
        let moments = pieces.map(\.moment)
        return (moments.min() ?? .zero)...(moments.max() ?? .zero)
    }
}

extension [RestorePlan.Piece] {
    /// The last piece that begins at or before `key`, by binary search. Precondition: the pieces are in order of keys.
    func lastIndex(startingUpTo key: Bytes) -> Int? {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if compareBytes(self[middle].range.start, key) <= 0 {
                low = middle + 1
            } else {
                high = middle
            }
        }
        return low > 0 ? low - 1 : nil
    }
}
