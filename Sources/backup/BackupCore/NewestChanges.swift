// The last change of each key that counts for a restore, within a bound of memory.

import KVBase

/// Collects the newest change of each key, from changes in any order. If they exceed the memory
/// limit, the upper half of the keys is dropped from `range` and needs another pass.
public struct NewestChanges {
    /// The keys that this pass covers. Its end moves down whenever the memory limit is exceeded.
    public private(set) var range: KeyRange
    private let table: TableID
    private let pieces: [RestorePlan.Piece]
    private let bytesMax: Int
    /// The newest change by key. The dictionary's order is never used; the result is sorted.
    private var changes: [Bytes: RecordChange] = [:]
    private var bytes = 0

    /// Creates a collector for the keys of `plan` from `start` on (nil for all), which uses about `bytesMax` bytes of
    /// memory at most.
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

    public func ordered() -> [RecordChange] {
        changes.values.sorted { compareBytes($0.key, $1.key) < 0 }
    }

    /// Whether the restore applies `change`: it is newer than the state from which its key is restored, and not after
    /// the key's recovery point.
    private func counts(_ change: RecordChange) -> Bool {
        guard let index = pieces.lastIndex(startingUpTo: change.key),
            pieces[index].range.contains(change.key)
        else { return false }
        let piece = pieces[index]
        return change.sequencer > piece.floor && change.sequencer <= piece.recoveryPoint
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
    /// The approximate size of this change in memory, in bytes.
    public var byteCount: Int { key.count + (record?.count ?? 0) + Self.overheadBytes }

    fileprivate static let overheadBytes = 96
}

extension ChangeList.Change {
    /// The approximate size in memory of a `RecordChange` copied from this change.
    public var byteCount: Int { key.count + (record?.count ?? 0) + RecordChange.overheadBytes }
}
