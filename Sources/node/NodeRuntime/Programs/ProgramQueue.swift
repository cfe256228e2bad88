import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// Evaluates a leader's programs at the end of a turn, and logs their effects. A program must see the state at its
/// place in the log. The effects of earlier programs are known (`ProgramLog`), but the results of ordinary writes and
/// shard commands are not, so it waits until those are applied.
///
/// A client has at most one request with a program for each key, so programs may be evaluated in any order.
final class ProgramQueue {
    private static let bytesMax = 64 << 20
    private static let pollInterval = Nanoseconds.milliseconds(10)

    @exclusivity(unchecked) private(set) var former = FormerRecords()
    let log: ProgramLog

    private let raft: RaftDriver
    private let context: NodeContext
    private let writes: WritePipeline
    private let importer: ShardImporter
    private let intake: RequestIntake
    private let scripts: SharedLuaEngine
    let waits: ProgramWaits
    private let meter: ProgramMeter
    private var jobs: [ProgramJob] = []
    private var jobBytes = 0
    private var isPolling = false

    init(
        _ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter, intake: RequestIntake,
        scripts: SharedLuaEngine
    ) {
        (self.raft, context, self.writes) = (raft, raft.context, writes)
        (self.importer, self.intake, self.scripts) = (importer, intake, scripts)
        waits = ProgramWaits(raft, intake: intake)
        meter = ProgramMeter(raft, writes: writes, intake: intake)
        log = ProgramLog(raft, writes: writes, waits: waits, meter: meter)
    }

    var hasWaiting: Bool { !jobs.isEmpty }

    // MARK: Events

    func admit(
        _ operation: ClientOperation, _ waiter: Waiter,
        within transaction: EnclosingTransaction? = nil
    ) throws(DatabaseError) {
        guard context.formatVersion >= .programs else {
            throw DatabaseError(
                .unavailable,
                "this command requires cluster format version 6: see kvctl upgrade status")
        }
        guard jobBytes <= Self.bytesMax else { throw writes.queueIsFull() }
        var waiter = waiter
        if waiter.acks == .all { try writes.checkVoters() } else { waiter.acks = .majority }
        let job = ProgramJob(
            code: operation.code, shard: operation.shard, epoch: operation.epoch,
            number: operation.number, program: try Program(operation.value),
            transaction: transaction, waiter: waiter, seed: context.random.next(),
            deadline: context.now + ShardCopies.operationWait)
        guard transaction == nil || job.program.isTransaction else {
            throw DatabaseError(.invalidRequest, "protocol error: a pipeline within a transaction")
        }
        jobs.append(job)
        jobBytes += job.byteCount
        raft.markDirty()
    }

    /// Call after each applied batch. With `changedState`, shards may have left, so blocked clients are told to retry.
    func didApply(changedState: Bool) {
        waits.didApply(changedState: changedState)
        log.didApply()
        writes.reservations.didApply(through: raft.store.state.applied.index)
        if raft.store.imports.isEmpty, !former.isEmpty { former = FormerRecords() }
        if hasWaiting { raft.markDirty() }
    }

    /// Handles a former owner's response to a program's fetch. Returns false if it is not one.
    func receive(_ response: ShardRecords) -> Bool {
        guard let asked = former.asked(response.token) else { return false }
        guard importer.isSound(response, asked: asked) else {
            // Usually the replica has yet to apply the fence. The next poll asks again.
            former.fail(response.token)
            return true
        }
        former.finish(with: response)
        sendFetches()
        raft.markDirty()
        return true
    }

    /// Refuses all waiting programs, none of which has taken effect, because leadership ended or a proposal was
    /// refused.
    func abandon() {
        let waiters = jobs.map(\.waiter)
        (jobs, jobBytes, former, writes.reservations) = ([], 0, FormerRecords(), KeyReservations())
        for waiter in waiters { raft.respondNotLeader(waiter) }
        log.abandon()
        waits.abandon()
    }

    // MARK: Evaluating

    /// Evaluates the waiting programs. The proposal must follow with the same `wallClock`, so that no entry before the
    /// effects has a later time than the programs saw, and nothing that a reader found expired comes back.
    func evaluate(wallClock: UInt64) {
        let isStateKnown = log.knowsUnapplied && !writes.requests.hasCommands
        let end = context.shares.programs.end(from: context.now)
        var isOutOfTime = false
        var waiting: [ProgramJob] = []
        writes.reservations.beginRound()
        for var job in exchange(&jobs, with: []) {
            // An error of the engine can end the replica at once.
            isOutOfTime = isOutOfTime || context.now > end || raft.isFailed
            if isOutOfTime || !attempt(&job, wallClock: wallClock, isStateKnown: isStateKnown) {
                waiting.append(job)
                writes.reservations.reserve(job.reservation)
            }
            if log.hasFullEntry { log.logStaged() }
        }
        log.logStaged()
        jobs = waiting
        guard !raft.isFailed else { return abandon() }
        jobBytes = waiting.reduce(0) { $0 + $1.byteCount }
        if isOutOfTime { raft.postpone() }
        if hasWaiting { pollSoon() }
    }

    /// Tries to run the job. Returns false if it must wait, and true if it is done, refused or its router is gone.
    private func attempt(_ job: inout ProgramJob, wallClock: UInt64, isStateKnown: Bool) -> Bool {
        guard let session = intake.sessions[job.waiter] else { return true }
        if job.code == .wait, waits.endIfCancelled(job) { return true }
        do throws(DatabaseError) {
            guard !writes.holds.contains(job.shard) else {
                // Reservations are shared with other shards, whose writes must go on.
                job.reservation = KeyReservations.Request()
                job.deadline = context.now + ShardCopies.operationWait
                return false
            }
            let owned = try raft.store.state.owned(job.shard, job.epoch)
            guard context.now < job.deadline else {
                throw DatabaseError(
                    .unavailable,
                    "the command waited too long for earlier writes, the disk or a moving shard"
                )
            }
            guard !session.isCongested, job.notBefore <= context.now,
                !job.misses.contains(where: { former.isFetching($0, of: owned) }),
                !job.keyHashes.contains(where: writes.requests.isWritten)
            else { return false }
            if job.code == .query, raft.core.canServeReads(at: context.now) {
                let view = ShardView(
                    owned, .applied, of: raft, writes, self, wallClock: wallClock, seed: job.seed)
                guard let output = try run(&job, on: view, owned) else { return false }
                if !output.hasUnloggedExpiry, output.effects.isEmpty {
                    meter.count(output, of: job, in: owned)
                    intake.respond(to: job.waiter, with: output.result)
                    return true
                }
            }
            guard raft.core.canPropose else {
                raft.respondNotLeader(job.waiter)
                return true
            }
            guard isStateKnown, !log.isFull else { return false }
            let view = ShardView(
                owned, .logged, of: raft, writes, self, wallClock: wallClock, seed: job.seed)
            guard let output = try run(&job, on: view, owned) else { return false }
            if let transaction = job.transaction {
                return try log.log(
                    output, of: job, keyHashes: view.keyHashes, in: owned, within: transaction)
            }
            if job.code == .wait {
                waits.block(job, output, in: owned)
            } else {
                try log.stage(output, of: job, in: owned)
            }
        } catch {
            raft.refuse(job.waiter, error)
        }
        return true
    }

    /// Evaluates the program once. Returns nil if it must wait for a pending write, a former owner's record or the
    /// disk.
    private func run(_ job: inout ProgramJob, on view: ShardView, _ owned: OwnedShard)
        throws(DatabaseError) -> ProgramRunner.Output?
    {
        let clock = intake.vitals.threadClock
        let start = clock()
        let output = try ProgramRunner.run(job.program, on: view, scripts: scripts.engine)
        let time = clock() - start
        job.cpuTime = job.cpuTime + time
        intake.costs.charge(time, to: [owned], group: raft.store.group, for: job.waiter)
        if view.misses.keys.isEmpty { meter.charge(time, of: output, job, in: owned) }
        job.misses = []
        if !view.misses.keys.isEmpty {
            let bytes = job.readAhead.take(after: view.misses)
            job.misses = former.enqueue(view.misses, of: owned, readAheadBytes: bytes)
            sendFetches()
        }
        guard output == nil else { return output }
        if view.isDelayed { job.notBefore = context.now + Self.pollInterval }
        job.keyHashes = view.hasPendingWrite ? view.keyHashes : []
        job.reservation.add(job.keyHashes)
        return nil
    }

    private func sendFetches() {
        let (context, group) = (context, raft.store.group)
        while let request = former.nextRequest(
            for: group, now: context.now, token: { context.random.next() })
        {
            importer.ask(request)
        }
    }

    private func pollSoon() {
        guard !isPolling else { return }
        isPolling = true
        context.loop.schedule(after: Self.pollInterval) { [weak self] in
            if self?.raft.isFailed == false { self?.poll() }
        }
    }

    private func poll() {
        isPolling = false
        let now = context.now
        if let asked = former.expireSilent(at: now) {
            importer.passOverSource(asked: asked, now: now)
        }
        if hasWaiting { raft.markDirty() }
    }

}
