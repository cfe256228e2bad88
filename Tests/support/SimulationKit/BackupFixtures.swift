// Builds the descriptions of backup objects from plain lists of changes.

import BackupCore
import KVBase

extension ChangePart {
    /// Describes `changes`, which must be sorted, of one table, and not empty.
    public init(name: String, of changes: some BidirectionalCollection<RecordChange>, bytes: UInt64)
    {
        guard let lowest = changes.first, let highest = changes.last else {
            preconditionFailure("corrupt data backup: a change set has an empty section")
        }
        self.init(
            name: name, table: lowest.table,
            range: KeyRange(start: lowest.key, end: highest.key + [0]),
            first: changes.reduce(lowest.sequencer) { min($0, $1.sequencer) },
            last: changes.reduce(.zero) { max($0, $1.sequencer) }, changes: UInt64(changes.count),
            bytes: bytes)
    }
}

extension RecordChange {
    /// Sorts changes by table, key and sequencer, and keeps one for each version.
    public static func ordered(_ changes: [RecordChange]) -> [RecordChange] {
        // Sorting is stable, so of several changes with one sequencer the last one is kept.
        let sorted = changes.sorted { $0.precedes($1) }
        var versions: [RecordChange] = []
        versions.reserveCapacity(sorted.count)
        for change in sorted {
            if let last = versions.last, !last.precedes(change) {
                versions[versions.count - 1] = change
            } else {
                versions.append(change)
            }
        }
        return versions
    }
}
