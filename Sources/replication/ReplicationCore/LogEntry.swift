import KVBase

/// One entry of a group's log.
public struct LogEntry: Hashable, Sendable {
    public enum Kind: UInt8, Sendable {
        /// A new leader's first entry, which commits the entries left from earlier terms.
        case noop = 0
        /// A payload for the replicated state machine.
        case command = 1
        /// An encoded `Membership`, which takes effect as soon as it is appended.
        case membership = 2
    }

    public var term: Term
    public var index: LogIndex
    public var kind: Kind
    /// The payload is opaque to Raft. It is shared with the rest of its batch, and never copied.
    public var payload: Bytes

    public init(term: Term, index: LogIndex, kind: Kind, payload: Bytes) {
        self.term = term
        self.index = index
        self.kind = kind
        self.payload = payload
    }
}

/// The Raft term and vote, which must survive a crash along with the log entries. Invariant: a vote or an
/// acknowledgement leaves the node only after the state that it depends on is durable.
public struct HardState: Hashable, Sendable {
    public var term: Term
    /// The candidate that the replica voted for in `term`, or `.none`.
    public var vote: ReplicaID

    public init(term: Term = .none, vote: ReplicaID = .none) {
        self.term = term
        self.vote = vote
    }
}

/// Identifies a log entry by term and index, such as the last one that the engine has applied.
public struct LogPosition: Hashable, Sendable {
    public var index: LogIndex
    public var term: Term

    public init(index: LogIndex = .none, term: Term = .none) {
        self.index = index
        self.term = term
    }
}

/// The state from which a replica starts: recovered from its disk, or empty for a new one.
public struct RestoredState: Sendable {
    public var hardState: HardState
    /// The last entry that the storage engine has applied durably.
    public var applied: LogPosition
    /// The membership in force at `applied`; later ones are found in `entries`.
    public var membership: Membership
    /// The log entries, contiguous from `compacted.index + 1`.
    public var entries: [LogEntry]
    /// The index and term of the last compacted entry, which precedes the first of `entries`.
    public var compacted: LogPosition
    /// The last position of a log that this replica had to discard (see `Restart.engineBehind`); nil if it has
    /// discarded none. Other replicas may count on those entries, so until the replica has them again, it votes as if
    /// it had them and does not campaign.
    public var owed: LogPosition?

    public init(
        hardState: HardState, applied: LogPosition, membership: Membership, entries: [LogEntry],
        compacted: LogPosition, owed: LogPosition? = nil
    ) {
        self.hardState = hardState
        self.applied = applied
        self.membership = membership
        self.entries = entries
        self.compacted = compacted
        self.owed = owed
    }

    public var last: LogPosition {
        entries.last.map { LogPosition(index: $0.index, term: $0.term) } ?? compacted
    }

    /// Records the log's last position in `owed`, unless `owed` is already later, because the engine is too far behind
    /// to use the log. `owed` must be durable before the replica starts and truncates the log.
    public mutating func discardLog() {
        if owed.map({ last.isUpToDate(with: $0) }) ?? true { owed = last }
    }

    /// Returns the term of an entry; nil if the log does not hold it.
    fileprivate func term(at index: LogIndex) -> Term? {
        if index == compacted.index { return compacted.term }
        guard let first = entries.first, index >= first.index, index <= last.index else {
            return nil
        }
        return entries[Int(index.rawValue - first.index.rawValue)].term
    }
}

/// How the log that a restarted replica finds relates to its engine or newest snapshot.
public enum Restart: Hashable, Sendable {
    /// The log continues from the engine's applied position.
    case whole
    /// The engine installed a snapshot that the log has not recorded, so the log restarts there.
    case snapshotTaken
    /// The engine lacks entries that the log has compacted: it was restored from an older copy.
    case engineBehind
    /// The log lost entries, and perhaps a vote, so this replica's responses cannot be trusted.
    case logBehind
    /// The log entry at this index holds a membership that this program cannot decode.
    case unreadable(LogIndex)

    /// Classifies a recovered state. `snapshot` is the position of the last snapshot that the
    /// engine installed.
    public init(of restored: RestoredState, snapshot: LogPosition?) {
        let applied = restored.applied
        let unreadable = restored.entries.first {
            $0.kind == .membership && (try? Membership.decode($0.payload)) == nil
        }
        if let unreadable {
            self = .unreadable(unreadable.index)
        } else if applied.index < restored.compacted.index {
            self = .engineBehind
        } else if restored.term(at: applied.index) == applied.term {
            self = .whole
        } else {
            self = snapshot == applied ? .snapshotTaken : .logBehind
        }
    }
}

extension LogPosition: ByteCodable {
    public func encode(into writer: inout ByteWriter) {
        writer.write(index)
        writer.write(term)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        self.init(index: try reader.read(), term: try reader.read())
    }
}
