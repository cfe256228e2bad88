import BackupCore
import KVBase

/// Iterates over the changes in a sorted list of `ChangePart`s, opening one backup object at a time.
struct PartCursor {
    private let opener: PartOpener
    private var names: ArraySlice<String>
    private var current = ""
    private var rows: RowCursor?

    /// Precondition: the parts are in order, as all parts of a node's object are.
    private init(_ opener: PartOpener, _ parts: [ChangePart]) {
        self.opener = opener
        names = parts.map(\.name)[...]
    }

    /// Returns as few cursors as possible that together read `parts`, each in key order. Parts whose keys overlap need
    /// separate cursors; a compacted set has such parts if it also lists older ones.
    static func all(
        _ opener: PartOpener, _ parts: [ChangePart]
    ) -> [PartCursor] {
        var rows: [[ChangePart]] = []
        for part in parts {
            let row = rows.firstIndex { $0.last.map { $0.sortsBefore(of: part) } ?? true }
            if let row { rows[row].append(part) } else { rows.append([part]) }
        }
        return rows.map { PartCursor(opener, $0) }
    }

    mutating func next() throws(DatabaseError) -> RecordChange? {
        let archive = opener.archive
        while true {
            if rows != nil {
                let row = try archive.recordingDamage(current) { () throws(DatabaseError) in
                    try rows?.next()
                }
                if let row { return row }
                rows = nil
            }
            guard let name = names.popFirst() else { return nil }
            guard name != current else { continue }
            current = name
            rows = try archive.recordingDamage(name) { () throws(DatabaseError) in
                RowCursor(try opener.open(name), fetchBytes: PartOpener.fetchBytes)
            }
        }
    }
}

extension ChangePart {
    /// Whether all changes of this part sort before those of `other`. Parts that share a key have
    /// no order.
    fileprivate func sortsBefore(of other: ChangePart) -> Bool {
        if table != other.table { return table < other.table }
        guard let end = range.end else { return false }
        return compareBytes(end, other.range.start) <= 0
    }
}

/// Merges sorted cursors into one sequence of changes, in order of table, key and sequencer.
struct ChangeMerge {
    private struct Source {
        var cursor: PartCursor
        var next: RecordChange
    }

    private var heap: [Source] = []
    private var last: RecordChange?

    init(_ cursors: [PartCursor]) throws(DatabaseError) {
        for var cursor in cursors {
            guard let next = try cursor.next() else { continue }
            heap.append(Source(cursor: cursor, next: next))
        }
        for index in stride(from: heap.count / 2 - 1, through: 0, by: -1) { sink(index) }
    }

    /// Returns the next change in order of table, key and sequencer, or nil at the end. Duplicates are returned only
    /// once.
    mutating func next() throws(DatabaseError) -> RecordChange? {
        while let change = heap.first?.next {
            if let next = try heap[0].cursor.next() {
                heap[0].next = next
            } else {
                heap.swapAt(0, heap.count - 1)
                heap.removeLast()
            }
            sink(0)
            if let last, !last.precedes(change) { continue }
            last = change
            return change
        }
        return nil
    }

    private mutating func sink(_ start: Int) {
        var index = start
        while true {
            var lowest = index
            for child in [2 * index + 1, 2 * index + 2] where child < heap.count {
                if heap[child].next.precedes(heap[lowest].next) { lowest = child }
            }
            guard lowest != index else { return }
            heap.swapAt(index, lowest)
            index = lowest
        }
    }
}
