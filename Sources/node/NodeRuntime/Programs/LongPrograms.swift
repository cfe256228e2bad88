import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore

/// Takes a leader's long programs through their evaluation on a worker thread.
///
/// A program first waits for a worker. Unless it only reads, it then holds its shard, and waits until the log before
/// the hold is applied. The worker's view of the engine is then the state at which the effects will be logged.
final class LongPrograms {
    /// One evaluation of a job, from its request for a worker until its output is logged or discarded.
    final class Run {
        fileprivate let ticket: ProgramWorkers.Ticket
        /// The index of the last log entry queued before this run began to hold its shard; nil while it does not hold
        /// the shard.
        fileprivate var heldAfter: LogIndex?

        /// Whether the evaluation's CPU time and outcome have been accounted for, which must happen only once.
        var isCounted = false

        fileprivate init(_ ticket: ProgramWorkers.Ticket) { self.ticket = ticket }

        var holdsShard: Bool { heldAfter != nil }
        var hasStarted: Bool { ticket.hasStarted }
        var outcome: WorkerEvaluation.Outcome? { ticket.outcome }

        func kill() { ticket.kill() }

        /// Drops this run's reference to the program's effects, once a large commit has them. Otherwise the commit
        /// would copy them all when it first changes them.
        func dropEffects() { ticket.dropEffects() }
    }

    /// A long program whose effects are logged but not yet applied. It keeps its worker ticket, and so its memory
    /// reservation, until its shard is no longer held.
    private struct Commit {
        let ticket: ProgramWorkers.Ticket
        let job: UInt64
        let shards: [ShardID]
        let waiter: Waiter
        /// The log index that must be applied before the program releases its shard; nil once it has released it. A
        /// large commit may still hold the shard after that.
        var heldThrough: LogIndex?
    }

    private let raft: RaftDriver
    private let writes: WritePipeline
    private let workers: ProgramWorkers
    private var committing: [Commit] = []

    init(_ raft: RaftDriver, writes: WritePipeline, workers: ProgramWorkers) {
        (self.raft, self.writes, self.workers) = (raft, writes, workers)
    }

    var committingWaiters: [Waiter] { committing.map(\.waiter) }

    func isCommitting(_ job: UInt64) -> Bool { committing.contains { $0.job == job } }

    /// Requests a worker thread for the job, unless it has already done so. Returns whether the worker has been
    /// granted.
    func hasWorker(for job: inout ProgramJob) -> Bool {
        if job.run == nil {
            let ticket = workers.request(for: job.flow, isLarge: job.size == .large) {
                [weak raft] in raft?.markDirty()
            }
            job.run = Run(ticket)
        }
        return job.run!.ticket.isGranted
    }

    /// Begins to hold the shard of a job that has a worker, unless requests that waited for an earlier hold must go
    /// first. Returns true once the job holds the shard and all writes before the hold are applied. Precondition: no
    /// effects are staged.
    func hasQuietShard(for job: ProgramJob) -> Bool {
        let run = job.run!
        if run.heldAfter == nil, !job.usesShard(where: writes.holds.delays) {
            // It takes all its shards at once, so that no two programs wait for each other.
            for shard in job.shards { writes.holds.begin(shard) }
            run.heldAfter = writes.lastQueuedEntry
        }
        return run.heldAfter.map { $0 <= raft.store.state.applied.index } ?? false
    }

    func start(_ job: ProgramJob, makeView: (ProgramBudget) throws(DatabaseError) -> ShardView)
        throws(DatabaseError)
    {
        try workers.start(job.run!.ticket, job.program, makeView: makeView)
        if job.isKilled { job.run!.kill() }
    }

    /// Runs `body`, which logs the job's output, with the job's hold on its shard lifted meanwhile. Returns the result
    /// of `body`.
    func withoutHold(of job: ProgramJob, _ body: () throws(DatabaseError) -> Bool)
        throws(DatabaseError) -> Bool
    {
        for shard in job.shards { writes.holds.end(shard) }
        defer { for shard in job.shards { writes.holds.begin(shard) } }
        return try body()
    }

    /// Ends the job's evaluation on a worker, if it has one: cancels it, and releases the worker and the hold on the
    /// shard.
    ///
    /// If the evaluation has finished, the shard stays held until the queued entries are applied. Otherwise a read,
    /// which does not wait for the effects of programs, could find a record expired that those effects renew.
    /// Precondition: any staged effects of the job have been queued for the log.
    func endRun(of job: inout ProgramJob) {
        guard let run = job.run.take() else { return }
        guard run.holdsShard, run.outcome != nil else {
            if run.holdsShard { endHold(of: job.shards) }
            return workers.release(run.ticket)
        }
        workers.discardOutcome(of: run.ticket)
        committing.append(
            Commit(
                ticket: run.ticket, job: job.id, shards: job.shards, waiter: job.waiter,
                heldThrough: writes.lastQueuedEntry))
        releaseCommitted()
    }

    /// Ends the holds of the programs whose effects are applied, and releases their workers.
    func releaseCommitted() {
        guard !committing.isEmpty else { return }
        let leads = raft.isLeader && !raft.isFailed
        for var commit in exchange(&committing, with: []) {
            // Queued entries may have been refused.
            commit.heldThrough = commit.heldThrough.map { min($0, writes.lastQueuedEntry) }
            if let last = commit.heldThrough, last <= raft.store.state.applied.index || !leads {
                commit.heldThrough = nil
                endHold(of: commit.shards)
            }
            if leads, commit.shards.contains(where: writes.holds.contains) {
                committing.append(commit)
            } else {
                workers.release(commit.ticket)
            }
        }
    }

    private func endHold(of shards: [ShardID]) {
        for shard in shards { writes.holds.end(shard) }
        raft.markDirty()
    }
}

extension ShardCommand {
    /// Whether the command may change the records or bounds of shard `id`, which invalidates a program's evaluation on
    /// an earlier view.
    func disturbs(_ id: ShardID) -> Bool {
        switch self {
        case .advance, .finish, .verify, .inspect: false
        case .merge(let left, _, let right, _): id == left || id == right
        default: id == shard
        }
    }
}
