import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore

/// Logs the steps of large commits while its replica leads (docs/internals/programs.md#large-commits).
///
/// The next step follows from the group's applied state, so a new leader continues where the former one stopped: it
/// completes a commit that is decided, and aborts any other. Repeated steps have no effect.
final class LargeCommits {
    /// The request of a program that was evaluated here.
    private struct Request {
        let shard: ShardID
        let waiter: Waiter
        /// The parts that are not logged yet. It becomes nil when the decision to commit is logged, after which the
        /// commit may take effect.
        var parts: CommitParts?
    }

    private static let pollInterval = Nanoseconds.milliseconds(50)
    /// How long a former leader waits for the outcome of its commits without applying an entry.
    private static let silenceMax = Nanoseconds.seconds(5)
    private static let outcomeUnknown = DatabaseError(
        .unknownOutcome, "the leader changed before the request completed")

    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let writes: WritePipeline
    /// The requests whose large commits this replica began and has not yet answered, by `LargeCommit.id`.
    private var requests: [UInt64: Request] = [:]
    /// How many of each commit's steps after the decision are logged, by `LargeCommit.id`.
    private var loggedStepCounts: [UInt64: UInt32] = [:]
    /// The log index of each commit's last logged step, by `LargeCommit.id`.
    private var lastEntries: [UInt64: LogIndex] = [:]
    private var pace = CommitPace()
    /// The shards that a commit has locked or is about to lock, while this replica leads. Their programs and requests
    /// wait in `ShardHolds`.
    private(set) var heldShards: Set<ShardID> = []
    var commandTurns = CommandTurns()
    /// The index in `store.lockedShards` of the commit that was last offered a step, so that commits take turns.
    private var turn = 0
    private var discarded: [CommitParts] = []
    private var lastApplied = Instant.origin
    private var isPolling = false

    init(_ raft: RaftDriver, writes: WritePipeline) {
        (self.raft, store, context, self.writes) = (raft, raft.store, raft.context, writes)
    }

    var isIdle: Bool { requests.isEmpty && store.lockedShards.isEmpty && heldShards.isEmpty }

    /// Whether the effects are so large that they must be logged in parts. On a full disk they are still
    /// logged at once if they fit `Limits.programWriteBytesMax`.
    func isNeeded(for effects: [ProgramEffect]) -> Bool {
        guard CommitParts.exceeds(effects, context.limits.singleCommitBytesMax) else {
            return false
        }
        // A full disk has no room for parts, but must accept the programs that free space.
        return raft.disk.lackOfSpace == nil
            || CommitParts.exceeds(effects, Limits.programWriteBytesMax, recordBytes: 48)
    }

    // MARK: Events

    /// Begins a large commit of a program's effects and result, by queuing the log entry that locks its shard. The
    /// program must have seen the state at that position of the log.
    func begin(_ effects: [ProgramEffect], result: Bytes, of job: ProgramJob) {
        let id = context.random.next()
        requests[id] = Request(
            shard: job.shard, waiter: job.waiter,
            parts: CommitParts(effects, result: result, group: store.group, job.shard, job.epoch))
        log(CommitStep(.begin(job.number), of: id, in: job.shard, job.epoch))
        updateHolds()
    }

    /// Reserves each locked shard that `isNeeded` selects for a controller's command, so that no new commit begins
    /// there before the command is repeated (see `CommandTurns`).
    func keepTurns(where isNeeded: (Shard) -> Bool) {
        for id in heldShards {
            guard let shard = store.state.shards[id]?.shard, isNeeded(shard) else { continue }
            commandTurns.keep(on: shard, at: context.now)
        }
    }

    /// Responds to the requests of the commits that an applied batch has finished or aborted, and updates which shards
    /// are held. Call it after each applied batch.
    func didApply(ending ended: [EngineChanges.EndedCommit]) {
        for end in ended {
            (loggedStepCounts[end.id], lastEntries[end.id]) = (nil, nil)
            // A commit that was aborted for lack of space must not keep what little was left.
            if let parts = end.deletedParts { raft.disk.reclaim(parts, of: store.engineKind) }
            let request = remove(end.id)
            if var outcome = end.result {
                outcome.waiter = request?.waiter ?? .noOne
                writes.reply(outcome)
            } else if let request {
                raft.respondNotLeader(request.waiter)
            }
        }
        guard !isIdle else { return }
        lastApplied = context.now
        updateHolds()
    }

    /// Refuses the programs whose commits are not decided, because leadership ended or a proposal was refused. The others
    /// get their responses when this replica applies the outcome, whichever replica logs it.
    func abandon() {
        (pace, loggedStepCounts, lastEntries) = (CommitPace(), [:], [:])
        for id in requests.keys.sorted() {
            if requests[id]?.parts != nil {
                raft.respondNotLeader(remove(id)!.waiter)
            } else if raft.isFailed {
                raft.refuse(remove(id)!.waiter, Self.outcomeUnknown)
            }
        }
        guard !isIdle else { return }
        updateHolds()
        pollSoon()
    }

    /// Updates `heldShards` and their `ShardHolds`, so that a leader delays the requests for exactly the shards that
    /// commits lock. Also schedules a leader to continue at the end of the turn.
    private func updateHolds() {
        let leads = raft.isLeader && !raft.isFailed
        let wanted = leads ? Set(store.lockedShards + requests.values.map(\.shard)) : []
        for shard in wanted.subtracting(heldShards) { writes.holds.begin(shard) }
        for shard in heldShards.subtracting(wanted) { writes.holds.end(shard) }
        if leads || wanted != heldShards, !raft.isFailed { raft.markDirty() }
        heldShards = wanted
    }

    // MARK: Logging

    /// Queues the next step, if the pace allows one. Call it before the turn's entries are proposed.
    func advance() {
        guard raft.isLeader, !raft.isFailed else { return }
        pollSoon()
        guard raft.core.canPropose else { return }
        if let rest = pace.didApply(through: store.state.applied.index, at: context.now) {
            context.loop.schedule(after: rest) { [weak self] in
                guard let self, !raft.isFailed else { return }
                pace.endRest()
                raft.markDirty()
            }
        }
        let shards = store.lockedShards
        var idleCount = 0
        while pace.allowsStep, idleCount < shards.count {
            turn = (turn + 1) % shards.count
            idleCount = logNextStep(in: store.state.shards[shards[turn]]!) ? 0 : idleCount + 1
        }
    }

    /// Takes the next step of the large commit that locks `owned`, usually by logging it. Returns false if the commit
    /// must wait, for its logged steps to be applied or for the disk.
    private func logNextStep(in owned: OwnedShard) -> Bool {
        let commit = owned.commit!
        let action: CommitStep.Action
        if let decision = commit.decision {
            let next = max(loggedStepCounts[commit.id] ?? 0, commit.appliedPartCount)
            guard next <= decision.effectPartCount else { return false }
            loggedStepCounts[commit.id] = next + 1
            action = next < decision.effectPartCount ? .apply(part: next) : .finish
        } else if requests[commit.id]?.parts != nil {
            return stageNextPart(of: commit, in: owned)
        } else {
            guard lastEntries[commit.id] ?? .none <= store.state.applied.index else { return false }
            // No decision is on its way, or it was logged before `abandon`. In that case the abort has no effect.
            action = .abort
        }
        log(CommitStep(action, of: commit.id, in: owned.shard.id, owned.shard.epoch))
        return true
    }

    /// Logs the next part of a program that was evaluated here, or the decision to commit once all parts are stored.
    /// Refuses the request if the disk lacks space. Returns false if the commit must wait.
    private func stageNextPart(of commit: LargeCommit, in owned: OwnedShard) -> Bool {
        let (id, shard) = (commit.id, owned.shard)
        // Until a part's space is reclaimed, its records take as much again.
        if let lack = raft.disk.lackOfSpace(for: requests[id]!.parts!.byteCount) {
            raft.refuse(remove(id)!.waiter, lack)
            return true
        }
        if requests[id]!.parts!.isExhausted {
            guard commit.stagedPartCount == requests[id]!.parts!.count else { return false }
            let count = requests[id]!.parts.take()!.effectPartCount
            log(CommitStep(.decide(effectPartCount: count), of: id, in: shard.id, shard.epoch))
            return true
        }
        guard
            !raft.disk.allowance.isUsedUp(unstaged: writes.requests.unloggedBytes, at: context.now)
        else { return false }
        let part = requests[id]!.parts!.count
        let content = requests[id]!.parts!.take(costMax: context.limits.commitPartBytesMax)
        content.withUnsafeBytes {
            log(CommitStep(.stage(part: part, content: $0), of: id, in: shard.id, shard.epoch))
        }
        writes.counter.countLogged(bytes: content.count, owned, requests[id]!.waiter)
        return true
    }

    private func log(_ step: CommitStep) {
        let entry = writes.beginEntry()
        pace.didLog(entry, at: context.now)
        lastEntries[step.id] = entry
        writes.extendEntry(step.encoded(for: store.group), .noOne)
    }

    // MARK: Cleaning up

    /// Removes a request, and frees its effects over the next turns.
    private func remove(_ id: UInt64) -> Request? {
        guard var request = requests.removeValue(forKey: id) else { return nil }
        if let parts = request.parts.take() {
            discarded.append(parts)
            if discarded.count == 1 { discardSoon() }
        }
        return request
    }

    private func discardSoon() {
        context.loop.schedule(after: .milliseconds(1)) { [weak self] in
            guard let self else { return }
            if !discarded[0].discardSome() { discarded.removeFirst() }
            if !discarded.isEmpty { discardSoon() }
        }
    }

    private func pollSoon() {
        guard !isPolling else { return }
        isPolling = true
        context.loop.schedule(after: Self.pollInterval) { [weak self] in self?.poll() }
    }

    /// Resumes a leader that could not propose, and gives up the requests whose outcome this replica does not learn.
    private func poll() {
        isPolling = false
        guard !raft.isFailed else { return }
        let isCutOff = !raft.isLeader && context.now - lastApplied > Self.silenceMax
        for id in requests.keys.sorted() where requests[id]!.parts == nil {
            // A snapshot may have skipped the end of the commit.
            let isSkipped = store.state.shards[requests[id]!.shard]?.commit?.id != id
            if isSkipped || isCutOff { raft.refuse(remove(id)!.waiter, Self.outcomeUnknown) }
        }
        if !isIdle { updateHolds() }
        if !requests.isEmpty { pollSoon() }
    }
}
