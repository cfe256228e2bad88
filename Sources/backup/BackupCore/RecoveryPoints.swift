// The recovery points of one table, where they differ between its key ranges.

import KVBase

public struct RecoveryPoints: Hashable, Sendable {
    struct Part: Hashable, Sendable {
        var range: KeyRange
        var point: Sequencer
    }

    /// The key ranges with their recovery points, in key order. Together they cover all routed keys.
    private(set) var parts: [Part]

    /// Uses the same recovery point for all keys.
    public init(_ point: Sequencer) { parts = [Part(range: .all, point: point)] }

    public var earliest: Sequencer { parts.reduce(.highest) { min($0, $1.point) } }

    /// The earliest recovery point in `range`, which must not be empty.
    func earliest(in range: KeyRange) -> Sequencer {
        parts.reduce(.highest) { $1.range.overlaps(range) ? min($0, $1.point) : $0 }
    }

    mutating func set(_ point: Sequencer, in range: KeyRange) {
        let others = parts.flatMap { part in
            part.range.without(range).map { Part(range: $0, point: part.point) }
        }
        let before = others.prefix { compareBytes($0.range.start, range.start) < 0 }
        parts = []
        for part in before + [Part(range: range, point: point)] + others[before.count...] {
            if parts.last?.point == part.point {
                parts[parts.count - 1].range.end = part.range.end
            } else {
                parts.append(part)
            }
        }
    }
}

extension Coverage {
    /// Plans the restore of a range of routed keys, in which each subrange returns to its own point in `points`.
    public func plan(
        _ table: TableID, _ range: KeyRange = .all, at points: RecoveryPoints
    ) throws(CoverageGap) -> RestorePlan {
        let parts = points.parts.filter { $0.range.overlaps(range) }
        guard let first = parts.first else { return try plan(table, range, at: points.earliest) }
        var whole = try plan(table, first.range.intersection(range), at: first.point)
        var known = Set(whole.changes)
        for part in parts.dropFirst() {
            let next = try plan(table, part.range.intersection(range), at: part.point)
            whole.pieces += next.pieces
            whole.changes += next.changes.filter { known.insert($0).inserted }
        }
        return whole
    }
}
