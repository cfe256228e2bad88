// What a restore reads.

import KVBase
import ShardCore

public struct RestorePlan: Hashable, Sendable {
    /// A key range that is restored from one page (a full copy of the keys) and the changes after it.
    public struct Piece: Hashable, Sendable {
        public var range: KeyRange
        /// The page to start from; nil if the range began without records.
        public var page: StoredPage?
        /// Changes up to this sequencer are already in the page, and are skipped.
        public var floor: Sequencer
        public var recoveryPoint: Sequencer
        /// The group that owned the keys at the recovery point, or last before a gap that is
        /// skipped; `.none` if that is unknown.
        public var owner: GroupID

        /// Returns the piece changed to start empty at `flush`, when all its records were deleted. Nil changes nothing.
        func starting(at flush: Sequencer?) -> Piece {
            guard let flush else { return self }
            return Piece(
                range: range, page: nil, floor: flush.previous, recoveryPoint: recoveryPoint,
                owner: owner)
        }
    }

    public var table: TableID
    public var partitioning: Partitioning
    /// Adjacent pieces, in key order.
    public var pieces: [Piece]
    /// The stored changes that the restore applies to the pieces. They may also contain other keys.
    public var changes: [ChangePart]

    var objects: Set<String> { Set(pieces.compactMap(\.page?.name) + changes.map(\.name)) }

    /// The size of the objects that are read.
    public var bytes: UInt64 {
        let pages = Dictionary(
            pieces.compactMap { piece in piece.page.map { ($0.name, $0.bytes) } },
            uniquingKeysWith: { first, _ in first })
        return changes.reduce(pages.values.reduce(0, +)) { $0 + $1.bytes }
    }

    public func suffix(from start: Bytes) -> RestorePlan {
        let rest = KeyRange(start: start, end: nil)
        var plan = self
        plan.pieces = pieces.filter { $0.range.overlaps(rest) }
        if let first = plan.pieces.first { plan.pieces[0].range = first.range.intersection(rest) }
        return plan
    }

    /// Returns the pieces that overlap `range`, by binary search, since there may be many
    /// thousands.
    public func pieces(in range: KeyRange) -> ArraySlice<Piece> {
        pieces[(pieces.lastIndex(startingUpTo: range.start) ?? 0)...].prefix {
            $0.range.overlaps(range)
        }
    }

    /// The earliest and latest recovery points of the pieces. They are equal if one was requested.
    public var recoveryPoints: ClosedRange<Sequencer> {
        let recoveryPoints = pieces.map(\.recoveryPoint)
        return (recoveryPoints.min() ?? .zero)...(recoveryPoints.max() ?? .zero)
    }
}

extension [RestorePlan.Piece] {
    /// The last piece that begins at or before `key`, by binary search. Precondition: the pieces are in order of keys.
    func lastIndex(startingUpTo key: Bytes) -> Int? {
        let next = partitioningIndex { compareBytes($0.range.start, key) > 0 }
        return next > 0 ? next - 1 : nil
    }
}
