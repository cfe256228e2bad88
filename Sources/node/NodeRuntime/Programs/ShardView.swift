import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore

/// A shard as a program on the leader reads it. It lives for one evaluation, during which the replica does not change.
final class ShardView: ProgramHost {
    enum Basis {
        /// The engine alone: for reads under the lease.
        case applied
        /// The end of the log: the engine and the effects of earlier programs.
        case logged
    }

    /// A lookup that takes longer has waited for the disk.
    private static let warmLookupMax = Nanoseconds.microseconds(100)
    private static let diskWaitMax = Nanoseconds.milliseconds(40)

    let now: Timestamp
    /// The hashes of the storage keys that were read. Pages are left out: only programs write them.
    private(set) var keyHashes: [UInt64] = []
    /// Whether a key that was read has an ordinary write that is not applied yet, so that its value is unknown.
    private(set) var hasPendingWrite = false
    private(set) var misses = RecordMisses()

    private let raft: RaftDriver
    private let writes: WritePipeline
    private let programs: ProgramQueue
    private let owned: OwnedShard
    private let basis: Basis
    private let began: Instant
    /// The wall clock of the proposal that follows the evaluation, in nanoseconds since 1970.
    private let wallClock: UInt64
    private var generator: SeededRandom
    private var diskWait = Nanoseconds.zero

    /// `seed` must be the same for each attempt of a program, or a retry could need other records than were fetched.
    init(
        _ owned: OwnedShard, _ basis: Basis, of raft: RaftDriver, _ writes: WritePipeline,
        _ programs: ProgramQueue, wallClock: UInt64,
        seed: UInt64
    ) {
        (self.raft, self.writes, self.programs) = (raft, writes, programs)
        self.owned = owned
        self.basis = basis
        self.wallClock = wallClock
        now = Timestamp(milliseconds: max(writes.clock.floor.time, wallClock) / 1_000_000)
        began = raft.context.now
        generator = SeededRandom(seed: seed)
    }

    var loggedTime: Timestamp { basis == .applied ? Timestamp(raft.store.state.floor) : now }
    var partitioning: Partitioning { owned.partitioning }
    var allowsPages: Bool { owned.hasWholeSlots }
    var allowsLargeFields: Bool { raft.context.formatVersion >= .largeFields }
    var allowsConsumerGroups: Bool { raft.context.formatVersion >= .consumerGroups }
    var lackOfSpace: DatabaseError? { raft.disk.lackOfSpace }
    /// Whether the evaluation was cut short by slow disk reads. The next attempt finds what this one read in the
    /// caches.
    private(set) var isDelayed = false
    var isObstructed: Bool { hasPendingWrite || !misses.keys.isEmpty || isDelayed }
    var elapsed: Nanoseconds { raft.context.now - began }

    func nextRandom() -> UInt64 { generator.next() }

    func nextSequencer() -> Sequencer { writes.clock.issue(1, wallClock: wallClock) }

    func sequencer(of key: HashedBytes) throws(DatabaseError) -> Sequencer? {
        guard basis == .applied || programs.log.unapplied[.init(owned.shard.table, key)] == nil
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
                let hash = stableHash(raft.store.key.bytes)
                keyHashes.append(hash)
                if writes.requests.isWritten(hash) { hasPendingWrite = true }
            }
            if let value = programs.log.unapplied[.init(owned.shard.table, key)] { return value }
        }
        let value = try stored()?.value
        misses.didRead(byteCount: value?.content.count ?? 0)
        return value
    }

    func expectPages(from key: HashedBytes) {
        guard owned.isImporting, (try? locate(key.bytes)) != nil else { return }
        let routedKey = raft.store.key.routedKey
        if !owned.isFinal(routedKey) { misses.expect(firstPage: Bytes(routedKey)) }
    }

    func isUnchanged(_ watched: Program.WatchedKey) throws(DatabaseError) -> Bool {
        let key = UnappliedEffects.Key(owned.shard.table, HashedBytes(watched.key))
        guard programs.log.unapplied[key] == nil else { return false }
        try locate(watched.key)
        let hash = stableHash(raft.store.key.bytes)
        if let found = try stored(), now <= found.value.deadline {
            return found.sequencer == watched.sequencer
        }
        return watched.sequencer == .zero
            || raft.store.absenceWatches.isValid(watched.sequencer, for: hash, in: owned) { _ in
                false
            }
    }

    private func locate(_ key: Bytes) throws(DatabaseError) {
        try key.withRawBytes { (key) throws(DatabaseError) in
            try raft.store.key.set(raft.store.id, owned, key)
        }
    }

    /// The record under `store.key`: the newer of this group's and, during a move, the former owner's.
    private func stored() throws(DatabaseError) -> (value: NewValue, sequencer: Sequencer)? {
        guard diskWait <= Self.diskWaitMax else {
            isDelayed = true
            throw DatabaseError(.unavailable, "the disk is slow")
        }
        let (key, start) = (raft.store.key, raft.context.now)
        defer {
            let took = raft.context.now - start
            if took > Self.warmLookupMax { diskWait = diskWait + took }
        }
        var version: RecordVersion?
        var value: NewValue?
        let isValid = try raft.store.engine.get(key.bytes) { bytes in
            guard let bytes else { return true }
            guard let record = StoredRecord(bytes) else { return false }
            (version, value) = (record.version, record.isTombstone ? nil : NewValue(record.value))
            return true
        }
        guard isValid else { throw DatabaseError(.malformed, "a record is damaged") }
        if owned.isImporting, !owned.isNewest(version, key.routedKey) {
            let routedKey = Bytes(key.routedKey)
            switch programs.former.record(routedKey, of: owned) {
            case nil:
                misses.add(routedKey)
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
