// Applies a replica's committed entries, and passes the results to the other parts.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore

extension GroupReplica {
    /// Writes the committed entries to the engine, usually in one atomic batch, and responds to their requests. Work
    /// beyond `applyBytesMax` or `engineShare`, as after a restart, waits for the next turn. `others` are the replicas
    /// that apply after this one in this turn, for read-ahead.
    func applyCommitted(before others: ArraySlice<GroupReplica>) {
        var budget = context.limits.applyBytesMax
        while raft.backlog.isDue, !isFailed, !isInstallingSnapshot {
            // What the engine cannot take without waiting would hold up the loop.
            guard !store.engine.isStalled else { return applyLater() }
            guard budget > 0 else {
                raft.backlog.endTurn()
                return raft.postpone()
            }
            guard handovers.prepareBatch(startingWith: raft.backlog.entries.first?.handoverCommand)
            else { return }
            guard applier.fetchRecords() else {
                raft.backlog.postpone()
                return raft.postpone()
            }
            guard applyBatch(within: &budget, before: others) else { return }
        }
        // A long replay ends with a checkpoint, or a process that keeps dying would replay more each time.
        if !isFailed, raft.backlog.endReplay() { services.diskSupervisor.checkpoint(disk) }
    }

    /// Pauses applying committed entries, and resumes after `delay`. The default suits a disk that lacks space, or a
    /// process that lacks file descriptors.
    func applyLater(after delay: Nanoseconds = .milliseconds(100)) {
        raft.backlog.postpone()
        context.loop.schedule(after: delay) { [weak self] in self?.resumeApplying() }
    }

    func resumeApplying() {
        raft.backlog.resume()
        raft.markDirty()
    }

    /// Applies one batch, and subtracts its bytes from `budget`. Returns false if the replica cannot go on.
    private func applyBatch(within budget: inout Int, before others: ArraySlice<GroupReplica>)
        -> Bool
    {
        let (changes, before, began) = (store.changes, store.state.applied, context.now)
        store.begin()
        changes.recordsChanges = services.backup.capture != nil || services.observer != nil
        if writes.isAwaited { context.metrics.applyWait.observe(began - raft.backlog.firstArrival) }
        var count = 0
        do throws(DatabaseError) {
            try applier.applyEntries(
                &count, within: &budget, until: began + TurnShares.engineShare, handovers: handovers
            ) { services.intake.readAhead(from: $0, of: self, then: others) }
            if changes.changedState { shardTransfers.willCommit(changes.contents.state) }
            try applier.commit()
        } catch {
            failBatch(of: count, error)
            return false
        }
        let ended = context.now
        context.metrics.applyDuration.observe(ended - began)
        context.metrics.appliedEntries.increment(by: UInt64(count))
        context.metrics.engineBatches.increment()
        services.observer?.didApply(raft.backlog.entries[..<count], at: self)
        services.backup.capture?.record(raft.backlog.entries[..<count], of: self, behind: before)
        raft.backlog.didApply(count)
        // What follows may lend the changes to another store.
        let (commands, endedCommits) = (changes.commands, changes.endedCommits)
        let (changedState, movedCursor) = (changes.changedState, changes.movedCursor)
        writes.complete(changes, applying: began, applied: ended)
        programs.log.commits.didApply(ending: endedCommits)
        for command in commands { services.didApply(command, at: self) }
        if changedState, !store.garbage.isEmpty { services.maintenance.garbage.add(self) }
        if !store.pageBacklogs.isEmpty { services.maintenance.pages.didApply(at: self) }
        step(.applied(store.state.applied.index))
        if raft.shouldAnnounceLeadership() { services.leaderNotices.announce(self) }
        if changedState || movedCursor { shardTransfers.poll() }
        if changedState { context.reportSoon() }
        // The engine is still as the batch has left it.
        for command in commands where !store.isSuspect {
            services.startDigest(for: command, at: self)
        }
        lists.repeatLists()
        for applied in commands { programs.didApply(applied.command) }
        programs.didApply(changedState: changedState)
        return true
    }

    /// Handles an error in a batch of `count` entries: fails its requests with an unknown outcome. After a storage
    /// fault a leader steps down, and the batch is retried unless the disk has failed. Any other error stops the
    /// replica.
    private func failBatch(of count: Int, _ error: DatabaseError) {
        for outcome in store.changes.outcomes {
            services.intake.responder.reply(outcome.waiter, error: error.asUnknownOutcome)
        }
        guard error.fault != nil else {
            let index = backlog.entries[count - 1].index
            return stop(because: "entry \(index) of its log cannot be applied: \(error.message)")
        }
        disk.report(error)
        guard !isFailed else { return }
        // Reads may have seen changes that this engine lacks, so another replica must lead.
        if isLeader { step(.stepDown) }
        applyLater()
    }
}
