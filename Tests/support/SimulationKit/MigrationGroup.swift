// A group for the migration simulation: its log already linearized, its state machine the real one.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// A fault built into the simulation on purpose: the checks must find it.
public enum MigrationCanary: Sendable, CaseIterable {
    /// A chunk moves the cursor wherever the copy stands.
    case noCursorCheck
    /// A delete in a shard that is being copied leaves no tombstone.
    case noTombstones
    /// The new owner does not learn the highest sequencer of the former one.
    case noFloor
    /// The new owner answers reads from what it holds.
    case noDualRead
    /// Conditions are decided without the record that was not copied yet.
    case noImportFirst
    /// A merge takes effect whatever epochs it names.
    case noMergeEpochs
    /// A follower loses a record.
    case lostRecord
    /// A follower digests what it holds some entries later.
    case lateDigest
    /// Tombstones are forgotten while the copy that needs them runs.
    case earlySweep
    /// A follower judges deadlines by a clock of its own.
    case ownClock
    /// A read that asks both groups takes what is over for absent before it compares.
    case deadlineFirst
    /// A slice overwrites a newer delete.
    case sliceOverDelete
    /// A follower accepts an advance without having its slice.
    case advanceWithoutSlice
    /// Slices are ingested before the activation is durable.
    case noCheckpoint
    /// A fetched record is not logged if the leader has ingested it.
    case fetchNotLogged

    /// How shards must be copied for it to matter.
    public var copying: MigrationSimulation.Copying {
        switch self {
        case .sliceOverDelete, .advanceWithoutSlice, .noCheckpoint, .fetchNotLogged: .slices
        default: .logged
        }
    }
}

/// A record as engines have it: behind its sequencer the flags byte, and what lies behind that.
struct MigrationRecord: Hashable {
    let version: RecordVersion
    let body: Bytes

    init(_ sequencer: Sequencer, body: Bytes) {
        version = body.withUnsafeBytes { body in
            guard let record = StoredRecord(sequencer, body: body) else {
                preconditionFailure("not a record: \(Bytes(body))")
            }
            return record.version
        }
        self.body = body
    }

    init(_ sequencer: Sequencer, flags: UInt8, _ value: UnsafeRawBufferPointer) {
        self.init(sequencer, body: [flags] + Bytes(value))
    }

    init(_ sequencer: Sequencer, _ value: NewValue) {
        var writer = ByteWriter()
        value.content.withUnsafeBytes { content in
            let stored = StoredValue(
                kind: value.kind, deadline: value.deadline, content: content)
            writer.write(stored.flags)
            stored.write(into: &writer)
        }
        self.init(sequencer, body: writer.take())
    }

    func withStored<R>(
        _ read: (StoredRecord?) throws(DatabaseError) -> R
    ) throws(DatabaseError) -> R {
        try body.withRawBytes { (body) throws(DatabaseError) in
            try read(StoredRecord(version.sequencer, body: body))
        }
    }
}

/// Who waits for an operation of the log.
enum MigrationWaiter {
    case none
    case client(operation: Int)
    case controller(attempt: Int)
}

/// How an applied operation ended.
struct MigrationOutcome {
    var waiter: MigrationWaiter
    var error: DatabaseError?
    var sequencer: Sequencer = .zero
    var previous: Sequencer = .zero
}

/// A client's write as it took effect.
struct MigrationWrite {
    var shard: ShardID
    var epoch: Epoch
    var key: Bytes
    var sequencer: Sequencer
    /// Nil for a delete.
    var deadline: Timestamp?
    var record: Bytes?
    /// The record that it found, `.zero` for none. Nil when it did not depend on that.
    var found: Sequencer?
    /// By which it judged.
    var time: Timestamp
}

/// What applying the entries behind `start` did.
struct MigrationTap {
    var start = 0
    var entries: [MigrationReplica.Applied] = []

    var end: Int { start + entries.count }
}

struct MigrationGroup {
    let id: GroupID
    private(set) var leader: MigrationReplica
    /// Applies the same log in its own time.
    private(set) var follower: MigrationReplica
    private(set) var log: [Bytes] = []
    private var waiters: [[MigrationWaiter]] = []
    /// What a replica has on disk: restart begins here and applies the log behind it.
    private var checkpoint: MigrationReplica
    private var clock: SequencerClock
    private(set) var restarts: UInt32 = 0
    private let canary: MigrationCanary?
    /// Digests by the entry that asked, until the other replica has one.
    private var digests: [Int: RecordDigest] = [:]
    private(set) var comparisons = 0
    /// The copy rests until then.
    var heldUntil: UInt64 = 0
    /// What the leader and the follower keep for a backup.
    var taps = [MigrationTap(), MigrationTap()]
    /// What the leader keeps outlasts a restart, as behind a clean stop.
    var keepsTaps = false
    /// For look-up only.
    var imports: [MigrationRole: MigrationImport] = [:]
    /// Of each entry.
    private var terms: [Term] = []

    init(id: GroupID, canary: MigrationCanary?, _ backupCanary: BackupCanary? = nil) {
        self.id = id
        self.canary = canary
        leader = MigrationReplica(group: id, canary: canary, backupCanary)
        follower = leader
        checkpoint = leader
        clock = SequencerClock(node: NodeID(id.rawValue * 1_000))
        follower.judgesByOwnClock = canary == .ownClock
    }

    var state: GroupState { leader.state }
    var records: [Bytes: MigrationRecord] { leader.records }
    var isBehind: Bool { leader.applied < log.count }

    /// With which sequencer the next entry was logged that the leader has to apply.
    var nextMark: Sequencer? {
        guard isBehind else { return nil }
        return try? log[leader.applied].withRawBytes { (payload) throws(DatabaseError) in
            try CommandBatch(payload).last
        }
    }

    func sortedKeys(in range: KeyRange) -> [Bytes] { leader.sortedKeys(in: range) }

    // MARK: Slices

    func replica(_ role: MigrationRole) -> MigrationReplica { role == .leader ? leader : follower }

    /// The follower's next entry, if it may not accept that yet.
    var awaited: IngestedRange? {
        guard follower.applied < log.count, let range = IngestedRange(entry: log[follower.applied]),
            !range.isObsolete(in: follower.state, applied: LogIndex(UInt64(follower.applied))),
            let cursor = follower.state.shards[range.shard]?.cursor,
            imports[.follower]?.core.covers(range, cursor: cursor) != true
        else { return nil }
        return range
    }

    /// A slice is durable at once, whatever has been applied since the checkpoint.
    mutating func ingest(_ blocks: [MigrationBlock], _ role: MigrationRole) {
        guard role == .leader else { return follower.ingest(blocks) }
        leader.ingest(blocks)
        checkpoint.ingest(blocks)
    }

    private mutating func endImportIfOver(_ role: MigrationRole) {
        guard let core = imports[role]?.core else { return }
        let cursor = replica(role).state.shards.importing(core.shard, core.epoch)?.cursor
        if cursor ?? .end == .end { imports[role] = nil }
    }

    // MARK: Log

    /// Appends one entry. `operations` are encoded operations; without one it is a mark.
    mutating func propose(
        _ operations: [(Bytes, MigrationWaiter)], wallClock: UInt64
    ) {
        let base = clock.issue(UInt32(max(1, operations.count)), wallClock: wallClock)
        var writer = ByteWriter()
        writer.write(base)
        writer.write(UInt32(operations.count))
        for (bytes, _) in operations { writer.writeRaw(bytes) }
        log.append(writer.take())
        waiters.append(operations.map { $0.1 })
        terms.append(Term(UInt64(restarts) + 1))
    }

    func position(at index: Int) -> LogPosition {
        LogPosition(
            index: LogIndex(UInt64(index)), term: index == 0 ? .none : terms[index - 1])
    }

    /// Another replica leads: it stands at the checkpoint and applies again what was applied.
    /// Nobody who waited is answered. The caller applies the rest before it proposes anything.
    mutating func restart() throws(Violation) {
        let before = leader
        do throws(DatabaseError) {
            leader = try checkpoint.reopened()
        } catch {
            throw Violation(description: "group \(id): its state does not decode: \(error)")
        }
        restarts += 1
        imports[.leader] = nil
        if keepsTaps {
            taps[0].entries.removeLast(taps[0].end - leader.applied)
        } else {
            taps[0] = MigrationTap(start: leader.applied)
        }
        clock = SequencerClock(node: NodeID(id.rawValue * 1_000 + restarts % 1_000))
        clock.observe(leader.state.floor)
        for entry in leader.applied..<log.count {
            waiters[entry] = waiters[entry].map { _ in .none }
        }
        while leader.applied < before.applied { _ = try applyNext() }
        guard leader.compared == before.compared else {
            throw Violation(description: "group \(id): a replay gave other records")
        }
    }

    mutating func takeCheckpoint() { checkpoint = leader }

    /// The follower gets a snapshot, which leaves out what means nothing.
    mutating func restoreFollower() {
        follower = leader
        follower.hints = ImportHints()
        imports[.follower] = nil
        taps[1] = MigrationTap(start: follower.applied)
        follower.judgesByOwnClock = canary == .ownClock
        follower.sweep()
    }

    mutating func sweepLeader() { leader.sweep() }
    mutating func sweepFollower() { follower.sweep() }

    // MARK: Apply

    mutating func applyNext() throws(Violation) -> (
        outcomes: [MigrationOutcome], writes: [MigrationWrite]
    ) {
        let entry = leader.applied
        var result = try leader.apply(log[entry])
        endImportIfOver(.leader)
        taps[0].entries.append(result)
        for position in result.outcomes.indices {
            result.outcomes[position].waiter = waiters[entry][position]
        }
        clock.observe(leader.state.floor)
        if let verified = result.verified {
            try compare(leader.digest(of: verified), entry)
        }
        return (result.outcomes, result.writes)
    }

    mutating func follow() throws(Violation) {
        guard follower.applied < leader.applied, awaited == nil || canary == .advanceWithoutSlice
        else { return }
        let entry = follower.applied
        let result = try follower.apply(log[entry])
        endImportIfOver(.follower)
        taps[1].entries.append(result)
        if canary == .lostRecord, entry % 97 == 96 { follower.loseRecord() }
        guard let verified = result.verified else { return }
        if canary == .lateDigest {
            for _ in 0..<3 where follower.applied < leader.applied {
                taps[1].entries.append(try follower.apply(log[follower.applied]))
            }
        }
        try compare(follower.digest(of: verified), entry)
    }

    private mutating func compare(_ digest: RecordDigest, _ entry: Int) throws(Violation) {
        guard let other = digests[entry] else {
            digests[entry] = digest
            return
        }
        guard other == digest else {
            throw Violation(description: "group \(id): replicas differ behind entry \(entry)")
        }
        comparisons += 1
    }
}
