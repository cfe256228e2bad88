// What a group's replicated log consists of.

import KVBase

/// One entry of a group's log.
public struct LogEntry: Hashable, Sendable {
    public enum Kind: UInt8, Sendable {
        /// A new leader's first entry: commits what earlier terms left.
        case noop = 0
        /// A payload for the state machine above.
        case command = 1
        /// An encoded `Membership` that is in force from the moment it is appended.
        case membership = 2
    }

    public var term: Term
    public var index: LogIndex
    public var kind: Kind
    /// Opaque here. Shared, never copied: entries of one batch reference the same storage.
    public var payload: Bytes

    public init(term: Term, index: LogIndex, kind: Kind, payload: Bytes) {
        self.term = term
        self.index = index
        self.kind = kind
        self.payload = payload
    }
}

/// What must survive a crash besides the entries. Invariant: a vote or an acknowledgement leaves
/// the node only after the state it rests on is durable.
public struct HardState: Hashable, Sendable {
    public var term: Term
    /// The candidate voted for in `term`; `.none` when none.
    public var vote: ReplicaID

    public init(term: Term = .none, vote: ReplicaID = .none) {
        self.term = term
        self.vote = vote
    }
}

/// The place in the log where the engine's state stands: everything up to it is applied.
public struct LogPosition: Hashable, Sendable {
    public var index: LogIndex
    public var term: Term

    public init(index: LogIndex = .none, term: Term = .none) {
        self.index = index
        self.term = term
    }
}

/// What a replica starts from: read back from its disk, or empty for a new one.
public struct RestoredState: Sendable {
    public var hardState: HardState
    /// The engine's durable state.
    public var applied: LogPosition
    /// The membership in force at `applied`; later ones are found in `entries`.
    public var membership: Membership
    /// Contiguous; the first has index `compacted.index + 1`.
    public var entries: [LogEntry]
    /// The entry before the first of `entries`.
    public var compacted: LogPosition
    /// Where the replica's log ended when it had to be given up (see `Restart.engineBehind`). It may
    /// count as holding everything up to there, so until it does again it elects as if it did, and does
    /// not stand.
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

    /// The end of the log.
    public var last: LogPosition {
        entries.last.map { LogPosition(index: $0.index, term: $0.term) } ?? compacted
    }

    /// The engine is behind: the log is of no use to it and is given up. To be durable before the replica
    /// starts, which cuts the log.
    public mutating func oweLog() {
        if owed.map({ last.isUpToDate(with: $0) }) ?? true { owed = last }
    }

    /// Nil when the log does not hold the entry.
    fileprivate func term(at index: LogIndex) -> Term? {
        if index == compacted.index { return compacted.term }
        guard let first = entries.first, index >= first.index, index <= last.index else {
            return nil
        }
        return entries[Int(index.rawValue - first.index.rawValue)].term
    }
}

/// How what a replica finds in its log and in its engine, or newest snapshot, fits together.
public enum Restart: Hashable, Sendable {
    /// The log goes on where the engine stands.
    case whole
    /// The engine took a snapshot over that the log has not heard of: the log starts over there.
    case snapshotTaken
    /// Entries that the log has let go are not in the engine: it was put back from an older copy.
    case engineBehind
    /// The log lacks entries that it had, and with them perhaps a vote: nothing this replica says can be
    /// relied on.
    case logBehind
    /// The entry names members in a form that this program does not know.
    case unreadable(LogIndex)

    /// `snapshot`: the position of the last snapshot that the engine took over.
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
