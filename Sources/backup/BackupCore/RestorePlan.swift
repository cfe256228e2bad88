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
        /// The group that owned the keys at the recovery point or, if the restore skips a gap, just before the gap;
        /// `.none` if unknown.
        public var owner: GroupID

        /// Returns a copy of this piece that starts without records at `flush`, the sequencer at which all its keys
        /// were deleted. Returns the piece unchanged if `flush` is nil.
        func starting(at flush: Sequencer?) -> Piece {
            guard let flush else { return self }
            return Piece(
                range: range, page: nil, floor: flush.previous, recoveryPoint: recoveryPoint,
                owner: owner)
        }
    }

    public var table: TableID
    public var partitioning: Partitioning
    /// The key ranges to restore, each with its starting state and recovery point. They are adjacent and in key order.
    public var pieces: [Piece]
    /// The stored changes that the restore applies to `pieces`. They may include changes of keys outside the plan.
    public var changes: [ChangePart]

    var objects: Set<String> { Set(pieces.compactMap(\.page?.name) + changes.map(\.name)) }

    /// The total size in bytes of the backup pages and changes that the restore reads.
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

    /// The earliest and latest recovery point among the plan's key ranges. They are equal if the plan restores all keys
    /// to the same point.
    public var recoveryPoints: ClosedRange<Sequencer> {
        let recoveryPoints = pieces.map(\.recoveryPoint)
        return (recoveryPoints.min() ?? .zero)...(recoveryPoints.max() ?? .zero)
    }
}

extension [RestorePlan.Piece] {
    /// Returns the index of the last piece whose range starts at or before `key`, or nil. Precondition: the pieces are
    /// in key order.
    func lastIndex(startingUpTo key: Bytes) -> Int? {
        let next = partitioningIndex { compareBytes($0.range.start, key) > 0 }
        return next > 0 ? next - 1 : nil
    }
}
