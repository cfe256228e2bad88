// Applying committed entries: decided alike on every replica, answered by the leader alone.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import WireProtocol

extension GroupReplica {
    /// Writes everything committed to the engine, as a rule in one atomic batch, and answers. What is
    /// over `applyBytesMax` (a restart has everything since the last checkpoint to apply) or takes
    /// longer than `engineShare` has to wait for the next turn. `others` apply after it in this one.
    func applyCommitted(before others: ArraySlice<GroupReplica>) {
        var room = context.limits.applyBytesMax
        while backlog.isDue, !isFailed, !isInstallingSnapshot {
            // What the engine cannot take without waiting would hold up the loop.
            guard !store.engine.isHeldUp else { return applyLater() }
            guard room > 0 else {
                backlog.endTurn()
                return node.postpone(self)
            }
            guard handovers.prepareBatch(startingWith: backlog.entries.first?.handoverCommand)
            else { return }
            guard fetchRecords() else {
                backlog.postpone()
                return node.postpone(self)
            }
            guard applyBatch(within: &room, before: others) else { return }
        }
        // Made durable, once: a process that keeps dying would replay more each time.
        if !isFailed, backlog.endReplay() { node.checkpoint(disk) }
    }

    /// The default suits a disk that lacks room, or a process that lacks descriptors.
    func applyLater(after delay: Nanoseconds = .milliseconds(100)) {
        backlog.postpone()
        context.loop.schedule(after: delay) { [weak self] in self?.resumeApplying() }
    }

    /// The next turn has come.
    func resumeApplying() {
        backlog.resume()
        markDirty()
    }

    /// A batch ends early behind an entry that asks for digests, so that a view of the engine holds
    /// what that entry left and nothing later, and once it has used up `room`, in bytes of entries or, where
    /// that is more, of what they read and write. A large transaction begins a batch, and so does a step of a handover,
    /// which also ends it if it takes records. False when the replica cannot go on.
    private func applyBatch(within room: inout Int, before others: ArraySlice<GroupReplica>) -> Bool
    {
        let changes = store.changes
        store.begin()
        changes.recordsChanges = node.backup.capture != nil || node.observer != nil
        changes.allowsHandovers = node.allowsHandovers
        let before = store.state.applied
        var count = 0
        let began = context.now
        let end = began + TurnShares.engineShare
        if isAwaited { context.metrics.applyWait.observe(began - backlog.firstCame) }
        do throws(DatabaseError) {
            while count < backlog.entries.count, !changes.asksForDigest, changes.exchange == nil,
                room > 0
            {
                let entry = backlog.entries[count]
                if count > 0, entry.isLargeTransaction || entry.handoverCommand != nil { break }
                if entry.index > backlog.readAheadThrough, store.engine.wantsReadAhead {
                    node.intake.readAhead(from: count, of: self, then: others)
                }
                changes.fetched = backlog.fetched.take()
                defer { changes.fetched = nil }
                count += 1
                let workBefore = changes.workBytes
                let position = LogPosition(index: entry.index, term: entry.term)
                invariant(
                    entry.index == changes.contents.state.applied.index.next(),
                    "entries are applied in order, without gaps")
                invariant(entry.index <= core.commit, "only committed entries are applied")
                let requests = settle(position)
                switch entry.kind {
                case .noop: store.endEntry(at: position)
                case .membership:
                    try store.setMembership(entry.payload)
                    store.endEntry(at: position)
                case .command:
                    let isInherited = isLeader && entry.term < core.term
                    let last = try apply(entry.payload, requests, isInherited: isInherited)
                    store.endEntry(at: position, last: last)
                }
                room -= max(entry.payload.count, changes.workBytes - workBefore)
                if context.now > end { room = 0 }
            }
            if changes.changedState { shardTransfers.willCommit(changes.contents.state) }
            checkTransition(to: changes.contents.state)
            try store.commit()
        } catch {
            for outcome in changes.outcomes {
                node.responder.reply(outcome.waiter, error: Self.outcomeUnknown(error))
            }
            if error.fault != nil {
                disk.report(error)
                guard !isFailed else { return false }
                // Reads may have seen what the engine has not got yet: another one goes on from there.
                if isLeader { step(.stepDown) }
                applyLater()
            } else {
                let index = backlog.entries[count - 1].index
                stop(because: "entry \(index) of its log cannot be applied: \(error.message)")
            }
            return false
        }
        let ended = context.now
        context.metrics.applyDuration.observe(ended - began)
        context.metrics.appliedEntries.increment(by: UInt64(count))
        context.metrics.engineBatches.increment()
        keepSlow(changes.outcomes, applying: began, applied: ended)
        mark = max(mark, changes.mark)
        node.observer?.didApply(backlog.entries[..<count], at: self)
        node.backup.capture?.record(backlog.entries[..<count], of: self, behind: before)
        backlog.didApply(count)
        clock.observe(store.state.floor)
        for number in changes.settled { settledWrites.record(number) }
        // Another store may be lent the changes by what follows.
        let commands = changes.commands
        let (changedState, movedCursor) = (changes.changedState, changes.movedCursor)
        for outcome in changes.outcomes { reply(outcome) }
        for command in commands { didApply(command) }
        if changedState, !store.garbage.isEmpty { node.maintenance.garbage.add(self) }
        step(.applied(store.state.applied.index))
        pushedSnapshots?.dropIfUnneeded()
        announceLeadership()
        if changedState || movedCursor { continueCopies() }
        if changedState { context.reportSoon() }
        // The engine is still as the batch has left it. Without a digest the controller asks again.
        for applied in commands where !store.isSuspect {
            guard let owned = applied.effect.verified else { continue }
            let inspects = if case .shard(.inspect) = applied.command { true } else { false }
            do throws(DatabaseError) {
                try node.maintenance.digests.start(owned, of: self, checksCollections: inspects)
            } catch {
                disk.report(error)
            }
        }
        repeatLists()
        programs.didApply(changedState: changedState)
        return true
    }

    /// What is known of shards besides their records follows what a command did to them.
    private func didApply(_ applied: EngineChanges.Applied) {
        if applied.changedCount, case .shard(let command) = applied.command {
            switch command {
            case .split(let shard, _, let key, let right):
                node.costs.load.split(shard, at: key, into: right)
            case .merge(let shard, _, let right, _): node.costs.load.merge(shard, with: right)
            default: break
            }
        }
        if isLeader, case .shard(let command) = applied.command {
            switch command {
            case .fence(let shard, _, _):
                node.costs.load.leave(shard, from: group)
                node.maintenance.sizes.publishSize(ofFenced: shard, in: self)
            case .activate(let shard, _, _, _), .takeOver(let shard, _, _, _):
                node.costs.load.come(shard.id, to: group, now: context.now)
            default: break
            }
        }
        if let flushed = applied.effect.flushed {
            disk.reclaim(store.range(of: flushed), of: store.engineKind)
        }
        if let absorbed = applied.effect.absorbed {
            node.maintenance.sizes.forget(absorbed, through: Epoch(UInt32.max))
        }
        if let restored = applied.effect.restored?.shard {
            node.backup.pages?.renew(restored.range, of: restored.table, in: group)
        }
        if let removed = applied.effect.garbage {
            node.maintenance.sizes.forget(removed.shard.id, through: removed.shard.epoch)
        }
    }

    /// This replica alone cannot go on. The others of the group may, and so does all else on the disk.
    func stop(because reason: String) {
        context.log.error(
            "replica stopped and must be replaced",
            [LogField("group", group), LogField("reason", reason)],
            event: .replicaStopped)
        end(DatabaseError(.unavailable, "the replica of group \(group) stopped: \(reason)"))
        context.reportSoon()
    }

    /// Notes the stages of the writes that took long.
    private func keepSlow(_ outcomes: [EngineChanges.Outcome], applying: Instant, applied: Instant)
    {
        let slowBound = context.times.slowBound
        for outcome in outcomes where outcome.waiter.slot >= 0 {
            guard slowBound.isPassed(by: outcome.waiter.age(at: applied)) else { continue }
            context.times.keep(
                WriteStages(
                    group: group, proposed: outcome.proposed, committed: backlog.lastCame,
                    applying: applying, applied: applied), of: outcome.waiter)
        }
    }

    /// The requests in an entry that is about to be applied, if they came here. Ends those that the entry
    /// rules out.
    private func settle(_ position: LogPosition) -> RequestQueue.Batch? {
        let settlement = requests.settle(position)
        for batch in settlement.unknown { leaveUnknown(batch, Self.leadershipLost) }
        for batch in settlement.replaced { refuse(batch) }
        let applied = settlement.applied
        store.changes.proposed = applied?.proposed ?? .origin
        if let applied {
            context.metrics.commitDuration.observe(backlog.lastCame - applied.proposed)
            context.metrics.proposalsCommitted.increment()
            for waiter in applied.marks { node.controllers.finish(waiter, error: nil) }
        }
        return applied
    }

    /// Applies the steps of an entry, and answers the reads between them. `isInherited`: a former leader logged
    /// it, who may not answer any more. Returns its highest sequencer.
    private func apply(
        _ payload: Bytes, _ requests: RequestQueue.Batch?, isInherited: Bool
    ) throws(DatabaseError) -> Sequencer {
        var reads = (requests?.reads ?? [])[...]
        var done = 0
        do throws(DatabaseError) {
            return try payload.withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                invariant(
                    batch.base > max(mark, store.changes.mark), "sequencers rise along the log")
                invariant(
                    requests.map { $0.waiters.count == Int(batch.count) } ?? true,
                    "each step of an entry has one waiter")
                node.costs.didApply(
                    writes: Int(batch.count), bytes: payload.count, isQuorum: !isRaftGroup)
                // No router waits for what a restart replays.
                let isAsked =
                    isInherited
                    && batch.base.time + SettledWrites.ageInterval.count > context.versionTime
                while true {
                    while let read = reads.first, read.index == done {
                        reads.removeFirst()
                        try serve(read, batch.base)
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
                    }
                    done += 1
                }
                return batch.last
            }
        } catch {
            for waiter in requests?.waiters[done...] ?? [] {
                node.responder.reply(waiter, error: Self.outcomeUnknown(error))
            }
            for read in reads { respondNotLeader(read.waiter) }
            throw error
        }
    }

    private func reply(_ outcome: EngineChanges.Outcome) {
        if let number = outcome.inherited, (outcome.error?.code).settlesWrite {
            settledWrites.record(
                SettledWrites.Outcome(
                    error: outcome.error, found: outcome.found, sequencer: outcome.sequencer,
                    response: outcome.response, previous: outcome.previous), of: number)
        }
        if let error = outcome.error {
            node.responder.reply(outcome.waiter, error: error, sequencer: outcome.sequencer)
        } else if outcome.waiter.acks == .all {
            keepForAll(outcome)
        } else {
            outcome.response.withUnsafeBytes {
                node.responder.reply(
                    outcome.waiter, flags: outcome.found ? .found : [],
                    sequencer: outcome.sequencer, payload: $0)
            }
        }
    }
}
