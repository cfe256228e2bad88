import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

/// Prepares a leader's shards for programs that list their keys. Such a program depends on every key, so no ordinary
/// write to its shard may be unapplied, and during a move it needs ranges of the former owner's keys.
final class KeyListings {
    private let raft: RaftDriver
    private let writes: WritePipeline
    private let importer: ShardImporter
    private var fetches = FormerKeyFetches()
    /// The shards whose requests are delayed until their pending writes are applied, each with the log index to wait
    /// for.
    private var draining: [ShardID: LogIndex] = [:]
    /// The shards whose wait for pending writes ended at the start of this round of evaluations, so that programs can
    /// list their keys.
    private var drained: Set<ShardID> = []

    init(_ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter) {
        (self.raft, self.writes, self.importer) = (raft, writes, importer)
    }

    /// Returns a `ShardKeys` that lists the shard's keys from `engine`, which is the replica's engine or a view of it.
    /// `unapplied` holds the effects of earlier programs to include, or is nil to list only applied records.
    func keys(of owned: OwnedShard, in engine: any EngineReader, unapplied: UnappliedEffects?)
        -> ShardKeys
    {
        let tables = raft.context.cluster.map.tables
        // A table is in the map before it reserves its name. A map without the database itself says nothing.
        let isMapKnown = tables[owned.shard.table] != nil
        return ShardKeys(
            engine: engine, store: raft.store.id, owned: owned,
            unapplied: unapplied?.changedKeys(of: owned.shard.table) ?? [],
            former: fetches.keys(of: owned), isDropped: { isMapKnown && tables[$0] == nil })
    }

    /// Releases the shards that wait for pending writes, and drops all key fetches. Call it when leadership has ended.
    func abandon() {
        for shard in draining.keys { writes.holds.end(shard) }
        (draining, drained, fetches) = ([:], [], FormerKeyFetches())
    }

    // MARK: Pending writes

    /// Whether `beginRound` must be called after the next applied batch, even if no program waits.
    var isDraining: Bool { !draining.isEmpty }

    /// Whether an ordinary write to the shard may be unapplied. Writes are tracked by key, not by shard.
    func mayHavePendingWrites(_ shard: ShardID) -> Bool {
        writes.requests.hasKeyWrites && !drained.contains(shard)
    }

    /// Delays the shard's new requests until the writes queued so far are applied, so that a program can list its keys
    /// or read their sequencers. Does nothing while the shard is held or requests that waited for it have yet to be
    /// admitted, so that such programs cannot starve those requests.
    func drain(_ shard: ShardID) {
        guard !writes.holds.delays(shard) else { return }
        writes.holds.begin(shard)
        draining[shard] = writes.lastQueuedEntry
    }

    /// Releases the shards whose pending writes have been applied since `drain`. Call it before each round of program
    /// evaluations. The requests that were delayed are admitted after that round.
    func beginRound() {
        guard isDraining || !drained.isEmpty else { return }
        drained = Set(draining.filter { $0.value <= raft.store.state.applied.index }.keys)
        for shard in drained {
            draining[shard] = nil
            writes.holds.end(shard)
            raft.markDirty()
        }
    }

    /// Stops assuming that the drained shards have no pending writes. Call it before a program is logged as part of a
    /// transaction, which is an ordinary write.
    func willLogTransaction() { drained = [] }

    // MARK: Moves

    /// Whether keys of the shard were requested, and the response is not overdue.
    func isFetching(_ owned: OwnedShard) -> Bool {
        fetches.asked(for: owned).map { raft.context.now - $0 < ShardCopies.responseWait } ?? false
    }

    func fetch(_ range: KeyRange, of owned: OwnedShard) {
        guard !isFetching(owned) else { return }
        let now = raft.context.now
        if let asked = fetches.asked(for: owned) { importer.passOverSource(asked: asked, now: now) }
        let request = fetches.begin(
            range, of: owned, for: raft.store.group, token: raft.context.random.next(), now: now)
        if let request { importer.ask(request) }
    }

    /// Handles the former owner's response to `fetch`. Returns false if the response belongs to no key fetch in flight.
    func receive(_ response: ShardRecords) -> Bool {
        guard let asked = fetches.asked(response.token) else { return false }
        guard importer.isSound(response, asked: asked) else {
            // Usually the replica has yet to apply the fence. The next poll of the programs asks again.
            fetches.fail(response.token)
            return true
        }
        let context = raft.context
        if let next = fetches.finish(
            with: response, nextToken: context.random.next(), now: context.now)
        {
            importer.ask(next)
        } else {
            raft.markDirty()
        }
        return true
    }

    /// Drops the fetched keys once the replica imports no shard any more. Call it after each applied batch.
    func didApply() {
        if !fetches.isEmpty, raft.store.imports.isEmpty { fetches = FormerKeyFetches() }
    }
}
