import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import StorageAPI
import Threads
import ValueCore

/// What one evaluation of a program has yielded and learned.
struct ProgramAttempt: Sendable {
    /// Nil if the program must be evaluated again.
    var output: ProgramRunner.Output?
    var summary: ProgramSummary?
    /// The hashes of the storage keys that were read. Pages are left out: only programs write them.
    var keyHashes: [UInt64] = []
    /// Whether a key that was read has an ordinary write that is not applied yet, so that its value is unknown.
    var hasPendingWrite = false
    var misses = RecordMisses()
    /// Whether it lists keys while the shard may have unapplied ordinary writes.
    var needsDrain = false
    /// The keys that a listing needs from the shard's former owner.
    var missingKeys: KeyRange?
    /// Whether it lacked nothing but more time or memory than its thread allowed.
    var needsMore = false
    /// The highest sequencer that a worker has issued.
    var lastSequencer = Sequencer.zero
}

/// A shard as a program on the leader reads it, for one evaluation. On the loop it reads the replica, which does not
/// change meanwhile. For a worker it has a view of the engine and copies of all else.
final class ShardView: ProgramHost {
    enum Basis {
        /// The engine alone: for reads under the lease.
        case applied
        /// The end of the log: the engine and the effects of earlier programs.
        case logged
    }

    /// The parts of the replica that only the loop may use.
    private struct Replica {
        let writes: WritePipeline
        let log: ProgramLog
        let listings: KeyListings
    }

    /// How long an evaluation that lacks a record goes on, to find the others that it lacks.
    private static let discoveryTime = Nanoseconds.milliseconds(100)

    let now: Timestamp
    let loggedTime: Timestamp
    let allowsLargeFields: Bool
    let allowsConsumerGroups: Bool
    let allowsLargeEffects: Bool
    let lackOfSpace: DatabaseError?
    let budget: ProgramBudget
    /// The number under which the node holds replies that exceed a frame; nil if the program returns none.
    let replyID: UInt64?
    /// Whether a successor must have such replies too, because the program cannot be repeated.
    let logsReplies: Bool

    /// Nil for a worker, whose shard has no unapplied writes that concern the program.
    private let replica: Replica?
    private let engine: any EngineReader
    private let store: StoreID
    private let key: StorageKey
    private let owned: OwnedShard
    private let basis: Basis
    private let began = Instant.monotonic
    /// The wall clock of the proposal that follows the start of the evaluation, in nanoseconds since 1970.
    private let wallClock: UInt64
    private var former: FormerRecords?
    private let allowsListing: Bool
    /// A worker gets it at the start. On the loop, the first listing makes it.
    private var shardKeys: ShardKeys?
    private var clock: SequencerClock
    private var generator: SeededRandom
    @exclusivity(unchecked) private var attempt = ProgramAttempt()
    /// What the loop knows about each watched key: whether an unapplied effect changes it, and otherwise whether it has
    /// been missing since WATCH.
    private var watches: [Bytes: (isChanged: Bool, isAbsent: Bool)] = [:]
    /// For a worker: the slots of `attempt.keyHashes`, which needs only one hash for each.
    private var keySlots: Set<Int> = []

    /// Throws if the engine has no view left for a worker.
    init(
        for job: ProgramJob, in owned: OwnedShard, _ basis: Basis, isForWorker: Bool,
        of raft: RaftDriver, _ writes: WritePipeline, _ programs: ProgramQueue, wallClock: UInt64,
        budget: ProgramBudget
    ) throws(DatabaseError) {
        let (live, formatVersion) = (raft.store, raft.context.formatVersion)
        (self.owned, self.basis, self.wallClock, self.budget) = (owned, basis, wallClock, budget)
        replica =
            isForWorker
            ? nil : Replica(writes: writes, log: programs.log, listings: programs.listings)
        engine = isForWorker ? try live.engine.snapshot() : live.engine
        (store, key) = (live.id, isForWorker ? StorageKey() : live.key)
        former = owned.isImporting ? programs.former : nil
        allowsListing = formatVersion >= .keyspacePrograms
        shardKeys =
            isForWorker ? programs.listings.keys(of: owned, in: engine, unapplied: nil) : nil
        clock = writes.clock
        now = Timestamp(milliseconds: max(clock.floor.time, wallClock) / 1_000_000)
        loggedTime = basis == .applied ? Timestamp(live.state.floor) : now
        allowsLargeFields = formatVersion >= .largeFields
        allowsConsumerGroups = formatVersion >= .consumerGroups
        allowsLargeEffects = formatVersion >= .largeCommits && job.transaction == nil
        replyID = allowsLargeEffects && job.code != .wait ? job.id : nil
        logsReplies = job.code.isWrite
        lackOfSpace = raft.disk.lackOfSpace
        // Each attempt has the same seed, or a retry could need other records than were fetched.
        generator = SeededRandom(seed: job.seed)
        for watched in job.program.watched
        where watched.key.count <= Limits.keyBytesMax && holds(watched.key) {
            try locate(watched.key)
            let isChanged =
                programs.log.unapplied[.init(owned.shard.table, HashedBytes(watched.key))] != nil
            let isAbsent = live.absenceWatches.isValid(
                watched.sequencer, for: stableHash(key.bytes), in: owned
            ) { _ in false }
            watches[watched.key] = (isChanged, isAbsent && watches[watched.key]?.isAbsent != false)
        }
    }

    /// Evaluates the program. Call it once.
    func evaluate(_ program: Program, scripts: any ScriptEngine) throws(DatabaseError)
        -> ProgramAttempt
    {
        // While this copy exists, the loop's next change would copy the whole cache.
        defer { (former, shardKeys) = (nil, nil) }
        let output = try ProgramRunner.run(program, on: self, scripts: scripts)
        attempt.needsMore = output == nil && budget.hasYielded && !lacksRecords
        (attempt.output, attempt.lastSequencer) = (output, clock.floor)
        return exchange(&attempt, with: ProgramAttempt())
    }

    var partitioning: Partitioning { owned.partitioning }
    var allowsPages: Bool { owned.hasWholeSlots }
    var isObstructed: Bool { lacksRecords || budget.hasYielded }
    var elapsed: Nanoseconds { .monotonic - began }

    private var lacksRecords: Bool {
        attempt.hasPendingWrite || !attempt.misses.keys.isEmpty || attempt.needsDrain
            || attempt.missingKeys != nil
    }

    func nextRandom() -> UInt64 { generator.next() }

    func nextSequencer() -> Sequencer {
        replica?.writes.clock.issue(1, wallClock: wallClock) ?? clock.issue(1, wallClock: wallClock)
    }

    func sequencer(of key: HashedBytes) throws(DatabaseError) -> Sequencer? {
        guard basis == .applied || replica?.log.unapplied[.init(owned.shard.table, key)] == nil
        else {
            return nil
        }
        try locate(key.bytes)
        return try stored()?.sequencer
    }

    func holds(_ key: Bytes) -> Bool {
        if case .range = owned.partitioning { return owned.shard.range.contains(key) }
        return (try? locate(key)) != nil
    }

    func value(of key: HashedBytes) throws(DatabaseError) -> NewValue? {
        try locate(key.bytes)
        if basis == .logged {
            if !key.bytes.withUnsafeBytes(ReservedKey.isReserved) {
                let hash = stableHash(self.key.bytes)
                if replica != nil || keySlots.insert(RequestQueue.slot(hash)).inserted {
                    attempt.keyHashes.append(hash)
                }
                if replica?.writes.requests.isWritten(hash) == true {
                    attempt.hasPendingWrite = true
                }
            }
            if let value = replica?.log.unapplied[.init(owned.shard.table, key)] { return value }
        }
        let value = try stored()?.value
        attempt.misses.didRead(byteCount: value?.content.count ?? 0)
        return value
    }

    func keys(in range: KeyRange, limit: Int) throws(DatabaseError) -> KeyPage {
        guard allowsListing else { throw KeyListing.needsFormatVersion7 }
        if let replica, shardKeys == nil {
            if basis == .logged, replica.listings.mayHavePendingWrites(owned.shard.id) {
                attempt.needsDrain = true
                throw DatabaseError(.unavailable, "the shard has pending writes")
            }
            shardKeys = replica.listings.keys(
                of: owned, in: engine, unapplied: basis == .logged ? replica.log.unapplied : nil)
        }
        switch try shardKeys!.page(of: range, limit: limit) {
        case .page(let page): return page
        case .missing(let range):
            attempt.missingKeys = range
            throw DatabaseError(.unavailable, "the shard is moving")
        }
    }

    func expectPages(from key: HashedBytes) {
        guard owned.isImporting, (try? locate(key.bytes)) != nil else { return }
        let routedKey = self.key.routedKey
        if !owned.isFinal(routedKey) { attempt.misses.expect(firstPage: Bytes(routedKey)) }
    }

    func isUnchanged(_ watched: Program.WatchedKey) throws(DatabaseError) -> Bool {
        try locate(watched.key)
        guard let watch = watches[watched.key], !watch.isChanged else { return false }
        if let found = try stored(), now <= found.value.deadline {
            return found.sequencer == watched.sequencer
        }
        return watched.sequencer == .zero || watch.isAbsent
    }

    private func locate(_ key: Bytes) throws(DatabaseError) {
        try key.withRawBytes { (key) throws(DatabaseError) in
            try self.key.set(store, owned, key)
        }
    }

    /// The record under `key`: the newer of this group's and, during a move, the former owner's.
    private func stored() throws(DatabaseError) -> (value: NewValue, sequencer: Sequencer)? {
        var version: RecordVersion?
        var value: NewValue?
        let isValid = try engine.get(key.bytes) { bytes in
            guard let bytes else { return true }
            guard let record = StoredRecord(bytes) else { return false }
            (version, value) = (record.version, record.isTombstone ? nil : NewValue(record.value))
            return true
        }
        guard isValid else { throw DatabaseError(.malformed, "a record is damaged") }
        if let former, !owned.isNewest(version, key.routedKey) {
            let routedKey = Bytes(key.routedKey)
            switch former.record(routedKey, of: owned) {
            case nil:
                attempt.misses.add(routedKey)
                budget.yield(within: Self.discoveryTime)
                return nil
            case let record?? where record.sequencer > version?.sequencer ?? .zero:
                return record.withStored {
                    $0.isTombstone ? nil : (NewValue($0.value), $0.sequencer)
                }
            default: break
            }
        }
        return value.map { ($0, version!.sequencer) }
    }
}
