import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

/// Applies a replica's committed entries (its backlog) to its store in batches, and serves the reads that are queued
/// between their operations. Every replica gets the same outcomes, but only the leader responds.
final class LogApplier {
    /// The highest sequencer of the applied entries. After a restart or a snapshot it is `.zero` until the next entry
    /// with operations is applied.
    @exclusivity(unchecked) var mark = Sequencer.zero

    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let writes: WritePipeline
    private let records: RecordReader
    private let intake: RequestIntake

    init(_ raft: RaftDriver, writes: WritePipeline, records: RecordReader, intake: RequestIntake) {
        (self.raft, store, context) = (raft, raft.store, raft.context)
        (self.writes, self.records, self.intake) = (writes, records, intake)
    }

    /// Adds committed entries to the store's open batch, and counts them in `count`, including an entry that throws.
    ///
    /// The batch ends at the time `end`, or when it has used `budget`: bytes of entries or, if more, of the records
    /// that they read and write. It also ends after an entry that asks for digests, so that a view of the engine holds
    /// nothing later. A large transaction or a step of a handover must be the first entry of its batch. A handover step
    /// that takes over records also ends the batch.
    func applyEntries(
        _ count: inout Int, within budget: inout Int, until end: Instant, handovers: Handovers,
        readAhead: (_ index: Int) -> Void
    ) throws(DatabaseError) {
        let changes = store.changes
        while count < raft.backlog.entries.count, !changes.asksForDigest, changes.exchange == nil,
            budget > 0
        {
            let entry = raft.backlog.entries[count]
            if count > 0, entry.isLargeTransaction || entry.handoverCommand != nil { break }
            if entry.index > raft.backlog.readAheadThrough, store.engine.wantsReadAhead {
                readAhead(count)
            }
            changes.fetched = raft.backlog.fetched.take()
            defer { changes.fetched = nil }
            count += 1
            let workBefore = changes.workBytes
            let position = LogPosition(index: entry.index, term: entry.term)
            raft.invariant(
                entry.index == changes.contents.state.applied.index.next(),
                "entries are applied in order, without gaps")
            raft.invariant(entry.index <= raft.core.commit, "only committed entries are applied")
            let requests = writes.settle(position)
            switch entry.kind {
            case .noop: store.endEntry(at: position)
            case .membership:
                try store.setMembership(entry.payload)
                store.endEntry(at: position)
            case .command:
                let isInherited = raft.isLeader && entry.term < raft.core.term
                let last = try apply(entry.payload, requests, isInherited: isInherited, handovers)
                store.endEntry(at: position, last: last)
            }
            budget -= max(entry.payload.count, changes.workBytes - workBefore)
            if context.now > end { budget = 0 }
        }
    }

    /// Applies the operations of a log entry, and serves the reads queued between them. Returns the entry's highest
    /// sequencer. `isInherited` means that a former leader logged the entry, so routers may ask this replica for the
    /// outcomes.
    private func apply(
        _ payload: Bytes, _ requests: RequestQueue.Batch?, isInherited: Bool, _ handovers: Handovers
    ) throws(DatabaseError) -> Sequencer {
        var reads = (requests?.reads ?? [])[...]
        var done = 0
        do throws(DatabaseError) {
            return try payload.withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                raft.invariant(
                    batch.base > max(mark, store.changes.mark), "sequencers rise along the log")
                raft.invariant(
                    requests.map { $0.waiters.count == Int(batch.count) } ?? true,
                    "each step of an entry has one waiter")
                store.changes.contents.state.beginBatch(at: batch.time)
                context.times.recordClientWork()
                intake.costs.didApply(
                    writes: Int(batch.count), bytes: payload.count, isQuorum: !store.isRaftGroup)
                // Outcomes are kept only for recent entries: no router waits for the old ones that a restart replays.
                let isAsked =
                    isInherited
                    && batch.base.time + SettledWrites.ageInterval.count > context.versionTime
                while true {
                    while let read = reads.first, read.index == done {
                        reads.removeFirst()
                        try records.serve(read, batch.base)
                    }
                    guard done < Int(batch.count) else { break }
                    let step = try batch.next()
                    let sequencer = batch.base.advanced(by: UInt32(done))
                    let waiter = requests?.waiters[done]
                    switch step {
                    case .write(let operation):
                        try store.apply(
                            operation, sequencer, waiter,
                            inherited: isAsked ? operation.number : nil)
                    case .importRecord(let record): try store.apply(record)
                    case .command(let command):
                        if HandoverStep(command) != nil {
                            try handovers.apply(command, sequencer, waiter)
                            break
                        }
                        try store.checkIngested(command)
                        try store.checkNotGivenAway(command)
                        try store.deleteFlushed(by: command, sequencer)
                        store.apply(command, sequencer, waiter)
                    case .range(let step): try store.apply(step, sequencer, waiter)
                    case .commit(let step): try store.apply(step, sequencer)
                    }
                    done += 1
                }
                return batch.last
            }
        } catch {
            for waiter in requests?.waiters[done...] ?? [] {
                intake.responder.reply(waiter, error: error.asUnknownOutcome)
            }
            for read in reads { raft.respondNotLeader(read.waiter) }
            throw error
        }
    }

    /// Checks the invariants between the group's old and new state, and writes the open batch to the engine.
    func commit() throws(DatabaseError) {
        let next = store.changes.contents.state
        raft.invariant(next.floor >= store.state.floor, "the sequencer floor never falls")
        raft.invariant(
            allShards(in: next) { $1.shard.epoch >= $0.shard.epoch }, "a shard's epoch never falls")
        raft.invariant(
            allShards(in: next) { $1.shard.epoch != $0.shard.epoch || $1.mayFollow($0) },
            "within an epoch a fence is final, and an import only advances")
        try store.commit()
        mark = max(mark, store.changes.mark)
    }

    private func allShards(
        in next: GroupState, satisfy holds: (_ before: OwnedShard, _ after: OwnedShard) -> Bool
    ) -> Bool {
        next.shards.elements.allSatisfy { after in
            // An unsafe recovery may give a shard's id to the remainder of an older one.
            if case .fenced(to: GroupID.none, _, _) = after.phase { return true }
            return store.state.shards[after.shard.id].map { holds($0, after) } ?? true
        }
    }

    // MARK: Reading ahead

    /// Adds to `wanted` the keys that the entries from `backlog.entries[index]` on will read, within `budget`.
    func gather(
        from index: Int, into wanted: inout WantedKeys, _ budget: inout ReadAheadBudget
    ) {
        let isAwaited = writes.isAwaited
        for entry in raft.backlog.entries[index...] {
            guard !budget.isSpent else { return }
            var steps = 0
            entry.payload.withUnsafeBytes { payload in
                guard entry.kind == .command, var batch = try? CommandBatch(payload) else { return }
                while steps < batch.count, let step = try? batch.next() {
                    store.addKeysRead(applying: step, isAwaited: isAwaited, to: &wanted)
                    steps += 1
                }
            }
            steps = max(steps, entry.payload.count / RequestIntake.stepBytes)
            guard wanted.endPart(if: { budget.admit(keys: $0, bytes: $1, steps: steps) }) else {
                return
            }
            raft.backlog.readAheadThrough = entry.index
        }
    }

    /// Whether a large transaction awaits applying, and nothing prevents the lookup of its records from finishing.
    var isFetching: Bool {
        raft.backlog.entries.contains(where: \.isLargeTransaction) && !raft.isFailed
            && !store.isSwitching
            && !store.engine.isStalled
    }

    /// Prefetches the records of a large transaction at the head of the backlog. Returns true if the first entry can be
    /// applied now, and false if the turn's time ended first. A transaction is applied in one go, and thousands of slow
    /// lookups would stall every replica for longer than a lease.
    func fetchRecords() -> Bool {
        if raft.backlog.fetched == nil {
            let entry = raft.backlog.entries[0]
            let hasTime = entry.withLargeTransaction { transaction in
                guard context.now <= context.shares.fetching.end(from: context.now) else {
                    return false
                }
                if !isReadQuickly(transaction) {
                    raft.backlog.fetched = store.recordsToFetch(for: transaction)
                }
                return true
            }
            if hasTime == false { return false }
        }
        guard var fetched = raft.backlog.fetched.take() else { return true }
        let end = context.shares.fetching.end(from: context.now)
        while !fetched.wanted.isEmpty, context.now <= end { fetchRound(&fetched, until: end) }
        raft.backlog.fetched = fetched
        return fetched.wanted.isEmpty
    }

    /// Times the lookups of a 1-in-16 sample of the transaction's keys, and returns whether all would fit in one turn.
    /// Prefetching records that are in memory would cost a quarter of the throughput.
    private func isReadQuickly(_ transaction: Transaction) -> Bool {
        // A checkpoint evicts recent writes from memory when it ends, which may be right after the sample.
        guard !raft.disk.schedule.isUnderWay else { return false }
        // During an import each operation reads its record, even a repeated one, which the sample counts once.
        guard store.imports.isEmpty else { return false }
        let oneIn: UInt64 = 16
        var sample = transaction
        sample.operations = transaction.operations.filter { _ in context.random.chance(1, in: oneIn)
        }
        sample.watched = transaction.watched.filter { _ in context.random.chance(1, in: oneIn) }
        let keys = store.recordsToFetch(for: sample).wanted
        let end = context.now + Nanoseconds(TurnShares.engineShare.count / oneIn)
        return keys.allSatisfy { key in
            _ = try? store.engine.value(of: key)
            return context.now <= end
        }
    }

    private func fetchRound(_ fetched: inout FetchedRecords, until end: Instant) {
        var count = intake.readAheadCount(of: store.engine)
        if store.engine.wantsReadAhead {
            var wanted = WantedKeys()
            var budget = ReadAheadBudget(keys: count)
            for key in fetched.wanted {
                key.withUnsafeBytes { wanted.add($0) }
                guard wanted.endPart(if: { budget.admit(keys: $0, bytes: $1) }) else { break }
            }
            count = wanted.count
            intake.readAhead(wanted, in: store.engine)
        }
        for _ in 0..<count {
            fetched.findNext { try store.engine.value(of: $0) }
            if fetched.wanted.isEmpty || context.now > end { return }
        }
    }
}

extension OwnedShard {
    fileprivate func mayFollow(_ earlier: OwnedShard) -> Bool {
        switch (earlier.phase, phase) {
        case (.owned, .fenced(_, _, let isWhole)): isWhole
        case (.importing(let source, _, _), .fenced(let target, _, let isWhole)):
            source == .group(target) && !isWhole
        case (.importing(_, _, let from), .importing(_, _, let to)):
            CopyPosition(from) <= CopyPosition(to)
        default: phase == earlier.phase
        }
    }
}
