import KVBase
import ReplicationCore

/// A group's state while the log is replayed at startup, record by record.
///
/// The oldest kept segment may begin in the middle of a group's entries. The entries before it were
/// released, which a later segment's state table confirms. Until then they count as missing.
struct GroupReplay {
    var replica: ReplicaID
    var hardState = HardState()
    var compacted = LogPosition()
    private(set) var entries: [LogEntry] = []
    /// The index just before the first replayed entry, if the entries up to it were not replayed; otherwise zero. The
    /// log is complete only if later records show that those entries were compacted.
    private var missingUpTo = LogIndex.none

    init(replica: ReplicaID) { self.replica = replica }

    /// Appends an entry, truncating the log first if the entry does not follow the last one.
    mutating func append(_ entry: LogEntry) {
        let first = entries.first?.index ?? compacted.index.next()
        let end = LogIndex(first.rawValue + UInt64(entries.count))
        if entry.index == end {
            entries.append(entry)
        } else if entry.index >= first, entry.index < end {
            entries.removeSubrange(Int(entry.index.rawValue - first.rawValue)...)
            entries.append(entry)
        } else if entry.index.rawValue > 0 {
            entries = [entry]
            missingUpTo = entry.index.previous()
        }
    }

    mutating func install(snapshot position: LogPosition) {
        entries = []
        compacted = position
        missingUpTo = .none
    }

    /// Drops the entries up to `position`, which the storage engine has applied durably.
    mutating func compact(to position: LogPosition) {
        guard position.index > compacted.index else { return }
        compacted = position
        let keep = entries.firstIndex { $0.index > position.index } ?? entries.count
        entries.removeFirst(keep)
    }

    /// The first index of a gap between `compacted` and `entries`; nil if there is no gap.
    var missing: LogIndex? {
        if missingUpTo > compacted.index { return compacted.index.next() }
        if let first = entries.first, first.index != compacted.index.next() {
            return compacted.index.next()
        }
        return nil
    }
}

/// The Raft state of one group, as recovered from the log at startup.
public struct RecoveredGroup: Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var hardState: HardState
    /// The index and term of the last compacted entry, which precedes the first of `entries`.
    public var compacted: LogPosition
    /// The log entries, contiguous from `compacted.index + 1`.
    public var entries: [LogEntry]

    public var last: LogPosition {
        entries.last.map { LogPosition(index: $0.index, term: $0.term) } ?? compacted
    }
}
