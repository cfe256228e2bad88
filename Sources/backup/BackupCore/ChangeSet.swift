import KVBase

/// Describes the record changes that a node uploaded together, or that a compaction merged: all changes in some ranges
/// of Raft logs (`runs`). A key outside the ranges of its table's `parts` did not change.
///
/// A set exists only once its description is stored. Parts without one are ignored.
public struct ChangeSet: Hashable, Sendable, ByteCodable {
    /// The name of the object that holds this description.
    public var name: String
    /// The compaction level: 0 for a set that a node uploaded, and one more with each compaction.
    public var level: UInt8
    public var runs: [GroupRun]
    /// Where the changes are stored, sorted by table and key range. A compacted set also lists the input parts that
    /// were unreadable, so that their changes are known to be missing.
    public var parts: [ChangePart]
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

    /// The highest watermark (`GroupRun.mark`) of the set's log ranges. No change in the set has a higher sequencer,
    /// except while a large commit holds a watermark back.
    var last: Sequencer { runs.reduce(.zero) { max($0, $1.mark) } }
}

/// Describes the stored changes of one table in a change set, which are sorted by key and then
/// sequencer.
public struct ChangePart: Hashable, Sendable, ByteCodable {
    /// The placeholder for the name of an object that retention has deleted.
    static let gone = ""

    /// The name of the object with the changes. The parts that a node uploads together share one object.
    public var name: String
    public var table: TableID
    /// The smallest range that contains all keys of the part.
    public var range: KeyRange
    /// The lowest sequencer of the part's changes; `last` is the highest.
    public var first: Sequencer
    public var last: Sequencer
    public var changes: UInt64
    /// The stored size of the changes, in bytes.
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
}

extension RecordChange {
    /// Whether this change sorts before `other` by table, key and sequencer.
    public func precedes(_ other: RecordChange) -> Bool {
        if table != other.table { return table < other.table }
        let order = compareBytes(key, other.key)
        return order == 0 ? sequencer < other.sequencer : order < 0
    }
}
