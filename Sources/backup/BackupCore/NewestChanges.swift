// The last change of each key that counts for a restore, within a bound of memory.

import KVBase

/// Takes in changes in any order. When they become too many, the upper half of the keys is let go: `range` then ends
/// earlier, and what lies behind it takes another pass over the same changes.
public struct NewestChanges {
    /// Of which all changes that were taken in count.
    public private(set) var range: KeyRange
    private let table: TableID
    private let pieces: [RestorePlan.Piece]
    private let bytesMax: Int
    /// Look-up, and sorted at the end; never walked in its own order.
    private var changes: [Bytes: RecordChange] = [:]
    private var bytes = 0

    /// `start`: the pass begins there; nil: with the first key.
    public init(for plan: RestorePlan, from start: Bytes? = nil, bytesMax: Int) {
        table = plan.table
        pieces = plan.pieces
        range = KeyRange(
            start: start ?? plan.pieces.first?.range.start ?? [], end: plan.pieces.last?.range.end)
        self.bytesMax = bytesMax
    }

    public mutating func add(_ change: RecordChange) {
        guard change.table == table, range.contains(change.key), counts(change) else { return }
        if let known = changes[change.key] {
            guard known.sequencer <= change.sequencer else { return }
            bytes -= known.byteCount
        }
        changes[change.key] = change
        bytes += change.byteCount
        if bytes > bytesMax, changes.count > 1 { narrow() }
    }

    /// In order of keys.
    public func ordered() -> [RecordChange] {
        changes.values.sorted { compareBytes($0.key, $1.key) < 0 }
    }

    /// Whether it is newer than the page below it, and no newer than the state.
    private func counts(_ change: RecordChange) -> Bool {
        guard let index = pieces.lastIndex(startingUpTo: change.key),
            pieces[index].range.contains(change.key)
        else { return false }
        let piece = pieces[index]
        return change.sequencer > piece.floor && change.sequencer <= piece.moment
    }

    private mutating func narrow() {
        let sorted = ordered()
        var kept = 1
        bytes = sorted[0].byteCount
        while kept < sorted.count - 1, bytes + sorted[kept].byteCount <= bytesMax / 2 {
            bytes += sorted[kept].byteCount
            kept += 1
        }
        for change in sorted[kept...] { changes[change.key] = nil }
        range.end = sorted[kept].key
    }
}

extension RecordChange {
    /// About what it takes in memory.
    public var byteCount: Int { key.count + (record?.count ?? 0) + Self.overheadBytes }

    fileprivate static let overheadBytes = 96
}

extension ChangeList.Change {
    /// The `byteCount` of a copy.
    public var byteCount: Int { key.count + (record?.count ?? 0) + RecordChange.overheadBytes }
}
