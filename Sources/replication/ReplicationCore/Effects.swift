// The effects of a replica's step, which are its only output. The runtime carries them out in the
// order of the fields below, and then calls `removeAll`.

import KVBase

/// State that the runtime must make durable, and then confirm with `Event.persisted(ticket)`.
public struct Persist: Sendable {
    public var ticket: PersistTicket
    /// The new term and vote, if either changed.
    public var hardState: HardState?
    /// The entries to append. If they overlap the written log, it is truncated first.
    public var entries: [LogEntry]
    /// The position of a snapshot that replaced the log. Nothing at or below it is kept, and
    /// `entries` is empty.
    public var snapshot: LogPosition?

    public init(
        ticket: PersistTicket, hardState: HardState? = nil, entries: [LogEntry] = [],
        snapshot: LogPosition? = nil
    ) {
        self.ticket = ticket
        self.hardState = hardState
        self.entries = entries
        self.snapshot = snapshot
    }
}

public enum ReadRefusal: Hashable, Sendable {
    case notLeader
    /// The leader has not applied its term's first entry, or has too many reads. The read may be retried.
    case notReady
}

/// Why a leadership began or ended.
public enum LeadershipReason: UInt8, CaseIterable, Sendable {
    /// The leadership began because the controller nominated this replica.
    case nominated
    /// The leadership began with a timeout election: neither a leader nor the controller was heard from for a long
    /// time.
    case silence
    /// The leadership began or ended with a transfer, on request or because the leader left.
    case transfer
    /// The leadership ended because a replica with a higher term was heard.
    case superseded
    /// The leadership ended because no majority responded for a long time.
    case quorumLost
    /// The leadership ended because the runtime found the replica unfit to lead.
    case unfit
}

public struct Effects: Sendable {
    public var persists: [Persist] = []
    public var messages: [(to: ReplicaID, message: Message)] = []
    /// Newly committed entries, in order and without a gap. The runtime applies them and sends
    /// `Event.applied`.
    public var committed: [LogEntry] = []
    /// Reads that may be served once the state machine has applied `index`.
    public var readsReady: [(token: UInt64, index: LogIndex)] = []
    public var readsRefused: [(token: UInt64, ReadRefusal)] = []
    /// The term and the contiguous indexes that the payloads of an accepted `propose` were given.
    public var proposed: (term: Term, first: LogIndex, count: Int)?
    /// Whether a `propose` event was refused as a whole, so that nothing was appended.
    public var proposalsRefused = false
    public var membershipOutcomes: [(token: UInt64, error: DatabaseError?)] = []
    /// The followers whose next entry is compacted. The runtime sends each a snapshot, and then
    /// `Event.snapshotSent`.
    public var snapshotsNeeded: [ReplicaID] = []
    /// File operations for compacted entries that lagging members need. Empty unless `Event.spill` enabled them.
    public var spills: [SpillTask] = []
    /// Whether a leader has sent entries that contradict committed ones, which the replica has refused. It holds writes
    /// that its group lacks, so the runtime must stop it and keep its data.
    public var hasDiverged = false
    /// Whether the role, the term or the known leader changed.
    public var roleChanged = false
    /// The reasons for which this replica gained or lost leadership in this step, in order.
    public var leadershipChanges: [LeadershipReason] = []

    public init() {}

    /// Whether there are any of the rarer effects: all except `persists`, `messages`, `committed` and `proposed`. Most
    /// steps have none.
    @inlinable public var hasOutcomes: Bool {
        proposalsRefused || roleChanged || !readsReady.isEmpty || !readsRefused.isEmpty
            || !membershipOutcomes.isEmpty || !snapshotsNeeded.isEmpty || !leadershipChanges.isEmpty
            || !spills.isEmpty || hasDiverged
    }

    public mutating func removeAll() {
        // Clearing an empty array costs as much as any other, and most steps fill one of these at
        // most.
        if !persists.isEmpty { persists.removeAll(keepingCapacity: true) }
        if !messages.isEmpty { messages.removeAll(keepingCapacity: true) }
        if !committed.isEmpty { committed.removeAll(keepingCapacity: true) }
        proposed = nil
        guard hasOutcomes else { return }
        readsReady.removeAll(keepingCapacity: true)
        readsRefused.removeAll(keepingCapacity: true)
        proposalsRefused = false
        membershipOutcomes.removeAll(keepingCapacity: true)
        snapshotsNeeded.removeAll(keepingCapacity: true)
        spills.removeAll()
        (roleChanged, hasDiverged) = (false, false)
        leadershipChanges.removeAll(keepingCapacity: true)
    }
}
