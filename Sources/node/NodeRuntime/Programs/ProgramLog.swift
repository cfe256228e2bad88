import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// Logs the effects and results of a leader's programs, and remembers the effects until they are applied, so that later
/// programs can build on them.
final class ProgramLog {
    @exclusivity(unchecked) private(set) var unapplied = UnappliedEffects()
    let commits: LargeCommits

    private let raft: RaftDriver
    private let writes: WritePipeline
    private let waits: ProgramWaits
    private let meter: ProgramMeter
    private let splitCheck = SplitCheck()
    /// The encoded `result` operations that belong to the staged effects.
    private var results: [(operation: Bytes, waiter: Waiter)] = []
    private var resultBytes = 0
    /// The last entry whose effects were discarded from `unapplied`. No program is logged in this term until it is
    /// applied.
    private var unknownThrough = LogPosition()

    init(_ raft: RaftDriver, writes: WritePipeline, waits: ProgramWaits, meter: ProgramMeter) {
        (self.raft, self.writes, self.waits, self.meter) = (raft, writes, waits, meter)
        commits = LargeCommits(raft, writes: writes)
    }

    var knowsUnapplied: Bool {
        unknownThrough.term != raft.core.term
            || raft.store.state.applied.index >= unknownThrough.index
    }

    /// Whether programs that write must wait for the log, the disk or memory.
    var isFull: Bool {
        writes.requests.unloggedBytes >= RequestQueue.unloggedBytesMax / 2
            || !writes.claim.admits(0, behind: writes.requests.byteCount)
            || !writes.requests.isEmpty
                && raft.disk.allowance.isUsedUp(
                    unstaged: writes.requests.unloggedBytes, at: raft.context.now)
    }

    /// Whether the staged effects and results are enough to fill a log entry.
    var hasFullEntry: Bool {
        unapplied.stagedBytes + resultBytes >= RequestQueue.entryBytes
            || results.count >= RequestQueue.entryOperationsMax
    }

    /// Throws if the shard must not be split, because it has pages of collections or may get some.
    func checkSplit(of shard: ShardID) throws(DatabaseError) {
        if commits.heldShards.contains(shard) {
            commits.keepTurns { $0.id == shard }
            throw .locked(shard)
        }
        try splitCheck.check(shard, of: raft, unapplied: knowsUnapplied ? unapplied : nil)
    }

    /// Forgets the effects that the replica has now applied. Call it after each applied batch.
    func didApply() { unapplied.didApply(through: raft.store.state.applied.index) }

    /// Refuses the programs that are staged but not logged, and forgets all unapplied effects.
    func abandon() {
        let waiters = results.map(\.waiter)
        (results, resultBytes, unapplied) = ([], 0, UnappliedEffects())
        unknownThrough = LogPosition(index: raft.core.lastPosition.index, term: raft.core.term)
        for waiter in waiters { raft.respondNotLeader(waiter) }
        commits.abandon()
    }

    /// Stages a program's effects and result for the next log entry. Even a result without effects is logged, since it
    /// may depend on unapplied effects or on the time. Effects that are too large for one entry begin a large commit,
    /// which holds the shard until it ends.
    func stage(_ output: ProgramRunner.Output, of job: ProgramJob, in shards: ProgramShards)
        throws(DatabaseError)
    {
        guard job.code.isWrite || output.effects.isEmpty else {
            throw DatabaseError(.invalidRequest, "protocol error: a query must not write")
        }
        let result = job.summary?.result ?? output.result.encode()
        // No replica could apply a larger result.
        guard result.count <= Limits.programBytesMax + (512 << 10) else {
            throw DatabaseError(.tooLarge, "the replies are too large; nothing was applied")
        }
        if commits.isNeeded(for: output.effects) {
            // The program may have read what is staged.
            logStaged()
            // The lock wakes all blocked clients, and the effects are too many to look for pages.
            splitCheck.didStagePage(in: job.shard)
            commits.begin(output.effects, result: result, of: job)
            return meter.count(output, of: job, in: shards)
        }
        for effect in output.effects {
            unapplied.stage(effect, of: shards.main.shard.table, in: job.shard, job.epoch)
            announce(effect, in: shards.main)
        }
        var writer = ByteWriter()
        writer.writeResult(
            result, group: raft.store.group, job.shard, job.epoch, number: job.number)
        resultBytes += writer.count
        results.append((writer.take(), job.waiter))
        meter.count(output, of: job, in: shards)
    }

    /// Logs the transaction that encloses the program, with the program's output. Returns false if the job must wait.
    func log(
        _ output: ProgramRunner.Output, of job: ProgramJob, keyHashes: [UInt64],
        in shards: ProgramShards, within transaction: EnclosingTransaction
    ) throws(DatabaseError) -> Bool {
        // The program may have read what is staged.
        logStaged()
        guard
            try transaction.log(
                output, keyHashes: keyHashes, in: shards, for: job.waiter, to: writes,
                at: raft.context.now)
        else { return false }
        let entry = writes.lastQueuedEntry
        writes.reservations.didLogTransaction(using: keyHashes, in: entry)
        for effect in output.effects {
            announce(effect, in: shards.shard(of: effect.key.bytes), isFinal: false)
        }
        if output.effects.contains(where: { $0.value?.kind == .page }) {
            unapplied.recordPages(of: shards.main.shard.table, in: entry)
        }
        meter.count(output, of: job, in: shards)
        return true
    }

    /// Tells the split check, watches and blocked clients about an effect that will be logged.
    private func announce(_ effect: ProgramEffect, in owned: OwnedShard, isFinal: Bool = true) {
        let (table, store) = (owned.shard.table, raft.store)
        if effect.value?.kind == .page { splitCheck.didStagePage(in: owned.shard.id) }
        guard !waits.isEmpty || !store.absenceWatches.isEmpty,
            !effect.key.bytes.withUnsafeBytes(ReservedKey.isReserved)
        else { return }
        effect.key.bytes.withUnsafeBytes {
            store.key.set(store.id, table, owned.partitioning, key: $0)
        }
        store.absenceWatches.didCreate(stableHash(store.key.bytes))
        waits.wake(for: effect, at: store.key.bytes, isFinal: isFinal)
    }

    /// Queues the staged effects and results as one log entry, so that a later leader has both or neither.
    func logStaged() {
        guard !results.isEmpty else { return }
        let entry = writes.beginEntry()
        var writer = ByteWriter()
        for record in unapplied.takeStaged(for: entry) {
            writer.removeAll()
            writer.writeEffect(
                record.value, of: record.key, group: raft.store.group, record.shard, record.epoch)
            writes.extendEntry(writer.bytes, .noOne)
        }
        for (operation, waiter) in exchange(&results, with: []) {
            writes.extendEntry(operation, waiter)
        }
        resultBytes = 0
    }
}
