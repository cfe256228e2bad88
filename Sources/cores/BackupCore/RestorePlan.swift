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

        /// Without the page and the changes that precede a flush.
        func starting(at flush: Sequencer?) -> Piece {
            flush.map { Piece(range: range, page: nil, floor: $0.previous, moment: moment) } ?? self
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

    /// The lowest moment of all pieces, and the highest: they differ only when the newest was asked for.
    public var moments: ClosedRange<Sequencer> {
        let moments = pieces.map(\.moment)
        return (moments.min() ?? .zero)...(moments.max() ?? .zero)
    }
}
