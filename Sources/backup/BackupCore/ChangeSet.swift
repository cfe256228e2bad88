// Changes that were stored together: by a node, or folded from such.

import KVBase

/// All changes of its runs, in parts. A key that no part of its table has in its range did not change.
///
/// A set is there once the object that says so is: parts of a fold whose set was not stored mean nothing.
public struct ChangeSet: Hashable, Sendable {
    /// Of the object that holds this description.
    public var name: String
    /// 0 as nodes store them, one more with each folding.
    public var level: UInt8
    public var runs: [GroupRun]
    /// In order of table and range. A fold names parts that could not be read any more as they were: of their keys it says
    /// nothing.
    public var parts: [ChangePart]
    /// Names of the sets that this one takes the place of.
    public var replaced: [String]

    public init(
        name: String, level: UInt8 = 0, runs: [GroupRun], parts: [ChangePart],
        replaced: [String] = []
    ) {
        self.name = name
        self.level = level
        self.runs = runs
        self.parts = parts
        self.replaced = replaced
    }

    /// Changes of it have no higher sequencer.
    var last: Sequencer { runs.reduce(.zero) { max($0, $1.mark) } }
}

/// Changes of one table, in order of key, then sequencer.
public struct ChangePart: Hashable, Sendable {
    /// In the place of a name: the object was deleted, because nobody needs these changes.
    static let gone = ""

    /// Of the object that they are in; a node's object has those of all tables.
    public var name: String
    public var table: TableID
    /// From the first key to behind the last.
    public var range: KeyRange
    /// The lowest and the highest sequencer.
    public var first: Sequencer
    public var last: Sequencer
    public var changes: UInt64
    /// As they are stored.
    public var bytes: UInt64

    public init(
        name: String, table: TableID, range: KeyRange, first: Sequencer, last: Sequencer,
        changes: UInt64, bytes: UInt64
    ) {
        self.name = name
        self.table = table
        self.range = range
        self.first = first
        self.last = last
        self.changes = changes
        self.bytes = bytes
    }

    /// What `changes`, of one table and in order, are described by. Precondition: there is one.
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
    /// As parts have them: in order of table, key and sequencer, and one for each version.
    public static func ordered(_ changes: [RecordChange]) -> [RecordChange] {
        // Sorting is stable, so the last of a step stays the last.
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

    /// By table, key and sequencer.
    public func precedes(_ other: RecordChange) -> Bool {
        if table != other.table { return table < other.table }
        let order = compareBytes(key, other.key)
        return order == 0 ? sequencer < other.sequencer : order < 0
    }
}
