import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import StorageAPI
import Threads
import ValueCore

/// The result of one evaluation of a program: its output, or what it lacked to produce one.
struct ProgramAttempt: Sendable {
    /// The program's replies and effects; nil if it must be evaluated again.
    var output: ProgramRunner.Output?
    var summary: ProgramSummary?
    /// The hashes of the storage keys that were read. Pages are left out: only programs write them.
    var keyHashes: [UInt64] = []
    /// Whether a key that was read has an ordinary write that is not applied yet, so that its value is unknown.
    var hasPendingWrite = false
    var misses = RecordMisses()
    /// The shard to which `misses` refers. If several shards are moving, each takes evaluations of its own.
    var missedShard = ShardID.none
    /// Whether the program must wait until the writes to its shards are applied, in order to list keys or to return a
    /// sequencer.
    var needsDrain = false
    /// The key range that a listing must first fetch from the shard's former owner; nil if there is none.
    var missingKeys: KeyRange?
    /// Whether the evaluation stopped only because it needed more time or memory than its thread allowed.
    var needsMore = false
    /// The highest sequencer that a worker has issued.
    var lastSequencer = Sequencer.zero
}

/// Gives one evaluation of a program on the leader read access to its shards. On the event loop it reads the replica
/// directly, which does not change meanwhile. On a worker thread it reads a view of the engine, and copies of the other
/// state.
final class ShardView: ProgramHost {
    enum Basis {
        /// The program reads only the applied state in the engine. Used for queries under the leader's lease.
        case applied
        /// The program reads the state at the end of the log: the engine, plus the unapplied effects of earlier
        /// programs.
        case logged
    }

    /// The parts of the replica that only the loop may use.
    private struct Replica {
        let writes: WritePipeline
        let log: ProgramLog
        let listings: KeyListings
        let store: ReplicaStore
    }

    /// How long an evaluation continues after it first misses a record of the shard's former owner, to discover the
    /// other records that it needs.
    private static let discoveryTime = Nanoseconds.milliseconds(100)

    let now: Timestamp
    let loggedTime: Timestamp
    let formatVersion: FormatVersion
    let writeBytesMax: Int
    let allowsLargeReplies: Bool
    let lackOfSpace: DatabaseError?
    let budget: ProgramBudget
    /// The transfer ID under which the node keeps the program's replies if they exceed a frame; nil if the program may
    /// not return such replies.
    let replyID: UInt64?
    /// Whether replies that exceed a frame are logged with the effects, so that the next leader has them too. That is
    /// needed for a program that writes, which cannot be repeated.
    let logsReplies: Bool

    /// The replica's pending writes and effects. Nil on a worker thread, where the shard has no unapplied writes that
    /// concern the program.
    private let replica: Replica?
    private let engine: any EngineReader
    private let store: StoreID
    private let key: StorageKey
    private let shards: ProgramShards
    /// The shard of the key that was last located.
    @exclusivity(unchecked) private var owned: OwnedShard
    private let basis: Basis
    private let began = Instant.monotonic
    /// The wall clock of the proposal that follows the start of the evaluation, in nanoseconds since 1970.
    private let wallClock: UInt64
    private var former: FormerRecords?
    /// The source of key listings. On a worker thread it is created with the view, and on the event loop by the first
    /// listing.
    private var shardKeys: ShardKeys?
    private var clock: SequencerClock
    private var generator: SeededRandom
    @exclusivity(unchecked) private var attempt = ProgramAttempt()
    /// What the loop knows about each watched key: whether an unapplied effect changes it, and otherwise whether it has
    /// been missing since WATCH.
    private var watches: [Bytes: (isChanged: Bool, isAbsent: Bool)] = [:]
    /// On a worker thread, the `RequestQueue` hash slots of the keys read so far. `attempt.keyHashes` needs only one
    /// hash per slot.
    private var keySlots: Set<Int> = []

    /// Prepares one evaluation of `job`. With `isForWorker` it takes a view of the engine, and throws if none is
    /// available.
    init(
        for job: ProgramJob, in shards: ProgramShards, _ basis: Basis, isForWorker: Bool,
        of raft: RaftDriver, _ writes: WritePipeline, _ programs: ProgramQueue, wallClock: UInt64,
        budget: ProgramBudget
    ) throws(DatabaseError) {
        let live = raft.store
        (self.shards, self.basis, self.wallClock, self.budget) = (shards, basis, wallClock, budget)
        owned = shards.main
        replica =
            isForWorker
            ? nil
            : Replica(writes: writes, log: programs.log, listings: programs.listings, store: live)
        engine = isForWorker ? try live.engine.snapshot() : live.engine
        (store, key) = (live.id, isForWorker ? StorageKey() : live.key)
        former = shards.isImporting ? programs.former : nil
        shardKeys =
            isForWorker ? programs.listings.keys(of: shards.main, in: engine, unapplied: nil) : nil
        clock = writes.clock
        if let entry = writes.entryClock.current {
            // A correction takes effect only for programs that are logged after it.
            now =
                basis == .applied
                ? max(live.state.time, entry.time) : entry.groupTime(after: live.state.time)
        } else {
            now = Timestamp(milliseconds: max(clock.floor.time, wallClock) / 1_000_000)
        }
        loggedTime = basis == .applied ? live.state.time : now
        formatVersion = raft.context.formatVersion
        writeBytesMax = job.transaction == nil ? .max : Limits.evaluatedTransactionBytesMax
        allowsLargeReplies = job.transaction == nil
        replyID = allowsLargeReplies && job.code != .wait ? job.id : nil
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

    func awaitEffects() { attempt.needsDrain = true }

    func holds(_ key: Bytes) -> Bool {
        selectShard(of: key)
        if case .range = owned.partitioning { return owned.shard.range.contains(key) }
        return (try? locate(key)) != nil
    }

    func isAwaited(_ key: Bytes) -> Bool {
        guard let replica, key.count <= Limits.keyBytesMax, (try? locate(key)) != nil else {
            return false
        }
        return replica.store.awaitedKeys.contains(stableHash(self.key.bytes))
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
        guard !owned.isFinal(routedKey), claimMisses() else { return }
        attempt.misses.expect(firstPage: Bytes(routedKey))
    }

    func isUnchanged(_ watched: Program.WatchedKey) throws(DatabaseError) -> Bool {
        try locate(watched.key)
        guard let watch = watches[watched.key], !watch.isChanged else { return false }
        if let found = try stored(), now <= found.value.deadline {
            return found.sequencer == watched.sequencer
        }
        return watched.sequencer == .zero || watch.isAbsent
    }

    private func selectShard(of key: Bytes) {
        if !shards.others.isEmpty { owned = shards.shard(of: key) }
    }

    private func locate(_ key: Bytes) throws(DatabaseError) {
        selectShard(of: key)
        try key.withRawBytes { (key) throws(DatabaseError) in
            try self.key.set(store, owned, key)
        }
    }

    /// Makes the attempt's misses refer to the current shard. Returns false if they already refer to another.
    private func claimMisses() -> Bool {
        if attempt.missedShard == .none { attempt.missedShard = owned.shard.id }
        return attempt.missedShard == owned.shard.id
    }

    /// Returns the record at the storage key in `key`: this group's or, during a move, the former owner's if that is
    /// newer. Returns nil if there is no record, or if the former owner's must first be fetched, which it notes in
    /// `attempt.misses`.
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
                if claimMisses() { attempt.misses.add(routedKey) }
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
