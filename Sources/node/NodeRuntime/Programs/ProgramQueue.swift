import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import RPC
import ReplicationCore
import SecurityCore
import ShardCore
import ValueCore
import WireProtocol

/// Evaluates a leader's programs at the end of a turn, and logs their effects. A program must see the state at its
/// place in the log. The effects of earlier programs are known (`ProgramLog`), but the results of ordinary writes and
/// shard commands are not, so a program waits until those are applied. A program that exceeds its budget on the event
/// loop is evaluated again on a worker thread (`LongPrograms`).
///
/// A client has at most one request with a program for each key, so programs may be evaluated in any order.
final class ProgramQueue {
    private static let bytesMax = 64 << 20
    private static let pollInterval = Nanoseconds.milliseconds(10)
    private static let keepAliveInterval = Nanoseconds.milliseconds(50)
    /// A delayed program is refused if it has not started after this time, plus twice the limit on CPU time.
    private static let delayMax = Nanoseconds.seconds(60)

    @exclusivity(unchecked) private(set) var former = FormerRecords()
    let log: ProgramLog
    let listings: KeyListings

    private let raft: RaftDriver
    private let context: NodeContext
    private let writes: WritePipeline
    private let importer: ShardImporter
    private let intake: RequestIntake
    private let workers: ProgramWorkers
    private let long: LongPrograms
    let waits: ProgramWaits
    private let meter: ProgramMeter
    @exclusivity(unchecked) private var timer: EvaluationTimer
    private var jobs: [ProgramJob] = []
    private var jobBytes = 0 { didSet { claim.shrink(to: jobBytes) } }
    private let claim: QueueClaim
    @exclusivity(unchecked) private var order = HoldOrder()
    private var isPolling = false
    private var nextKeepAlive = Instant.origin

    init(
        _ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter, intake: RequestIntake,
        workers: ProgramWorkers
    ) {
        (self.raft, context, self.writes) = (raft, raft.context, writes)
        (self.importer, self.intake, self.workers) = (importer, intake, workers)
        claim = QueueClaim(raft.context)
        timer = EvaluationTimer(cpuClock: intake.vitals.threadClock)
        long = LongPrograms(raft, writes: writes, workers: workers)
        listings = KeyListings(raft, writes: writes, importer: importer)
        waits = ProgramWaits(raft, intake: intake)
        meter = ProgramMeter(raft, writes: writes, intake: intake)
        log = ProgramLog(raft, writes: writes, waits: waits, meter: meter)
    }

    var hasWaiting: Bool { !jobs.isEmpty || listings.isDraining }

    // MARK: Events

    func admit(
        _ operation: ClientOperation, _ waiter: Waiter,
        within transaction: EnclosingTransaction? = nil
    ) throws(DatabaseError) {
        var waiter = waiter
        if waiter.acks == .all { try writes.checkVoters() } else { waiter.acks = .majority }
        let program = try Program(operation.value)
        var user = program.user
        let flow = ProgramFlow(
            user: user.withUTF8 { stableHash(UnsafeRawBufferPointer($0)) }, shard: operation.shard)
        let now = context.now
        var job = ProgramJob(
            code: operation.code, shard: operation.shard, epoch: operation.epoch,
            number: operation.number, program: program, transaction: transaction, waiter: waiter,
            seed: context.random.next(), flow: flow, admitted: now,
            deadline: now + ShardCopies.operationWait)
        guard jobBytes <= Self.bytesMax || isWithinShare(job) else { throw writes.queueIsFull() }
        guard transaction == nil || job.program.isTransaction else {
            throw DatabaseError(.invalidRequest, "protocol error: a pipeline within a transaction")
        }
        guard program.otherShards.isEmpty || transaction != nil else {
            throw DatabaseError(
                .invalidRequest, "protocol error: only a transaction may use several shards")
        }
        guard job.code != .wait || program.registration != nil else {
            throw DatabaseError(.invalidRequest, "protocol error: a wait needs a registration")
        }
        guard claim.admits(job.byteCount, behind: jobBytes) else {
            return raft.respondNotLeader(waiter)
        }
        if let size = program.transfer {
            guard transaction == nil, job.code != .wait else {
                throw DatabaseError(.invalidRequest, "protocol error: a program must fit a frame")
            }
            guard size.byteCount <= context.memory.claimBytesMax else {
                throw DatabaseError(
                    .tooLarge,
                    "commands too large: the node's memory allows \(context.memory.claimBytesMax >> 20)"
                        + " MiB at once; nothing was applied")
            }
            job.size = .long
            job.incoming = IncomingProgram(
                size,
                transfer: PieceRequest.transfer(
                    ofProgram: UInt32(truncatingIfNeeded: waiter.token), in: raft.store.group),
                claim: NodeMemory.Claim(on: context.memory, for: flow.user))
            beginFetch(of: &job)
        }
        jobs.append(job)
        jobBytes += job.byteCount
        raft.markDirty()
    }

    /// Whether the job is within the fair share of its user or of its shard. If so, it is admitted even when the queue
    /// is full.
    private func isWithinShare(_ job: ProgramJob) -> Bool {
        var (users, shards) = (FairShares<UInt64>(), FairShares<ShardID>())
        for other in jobs {
            users.add(other.byteCount, to: other.flow.user)
            shards.add(other.byteCount, to: other.shard)
        }
        return users.admits(job.byteCount, for: job.flow.user, limit: Self.bytesMax)
            || shards.admits(job.byteCount, for: job.shard, limit: Self.bytesMax)
    }

    /// Adds a piece of commands from a router to the program that requested it. Ignores the piece if that program has
    /// ended.
    func receive(_ piece: Piece, from session: RouterSession) {
        guard
            let index = jobs.firstIndex(where: {
                $0.incoming?.transfer == piece.transfer && intake.sessions[$0.waiter] === session
            })
        else { return }
        receive(piece, for: &jobs[index])
    }

    private func receive(_ piece: Piece, for job: inout ProgramJob) {
        job.incoming!.receive(piece, into: &job.program)
        job.deadline = context.now + ShardCopies.operationWait
        requestPieces(of: &job)
        if job.incoming!.isComplete || job.incoming!.hasFailed { raft.markDirty() }
    }

    /// Begins to fetch the job's commands if they fit the node's memory. Otherwise the job waits, as it does for a worker.
    private func beginFetch(of job: inout ProgramJob) {
        while !job.incoming!.reserve() {
            guard context.heldReplies.evictCopy() else { return extendDeadline(of: &job) }
        }
        requestPieces(of: &job)
    }

    private func requestPieces(of job: inout ProgramJob) {
        guard let request = job.incoming!.takeRequest() else { return }
        intake.sessions[job.waiter]?.connection.send(.pieceRequest) { request.encode(into: &$0) }
    }

    /// Ends the long scripts of a user, or of all users for nil. Returns whether there were any.
    func killScripts(of user: String?) -> Bool {
        let found = jobs.indices.filter { jobs[$0].isKillable(for: user) }
        for index in found {
            jobs[index].isKilled = true
            jobs[index].run?.kill()
        }
        return !found.isEmpty
    }

    /// Reacts to an applied log command: ends the shard reservations made for it, and cancels the worker evaluations
    /// that hold a shard which it may have changed. Those programs are evaluated again.
    func didApply(_ command: LogCommand) {
        log.commits.commandTurns.didApply(command)
        guard case .shard(let command) = command else { return }
        for index in jobs.indices
        where jobs[index].run?.holdsShard == true && jobs[index].usesShard(where: command.disturbs)
        {
            long.endRun(of: &jobs[index])
            extendDeadline(of: &jobs[index])
        }
    }

    /// Wakes the blocked commands and waiting programs that an applied batch affects, and drops the state that it has
    /// made obsolete. Call it after each applied batch. With `changedState`, shards may have left, so all blocked
    /// clients are told to retry.
    func didApply(changedState: Bool) {
        waits.didApply(changedState: changedState)
        log.didApply()
        listings.didApply()
        writes.reservations.didApply(through: raft.store.state.applied.index)
        if raft.store.imports.isEmpty, !former.isEmpty { former = FormerRecords() }
        long.releaseCommitted()
        if hasWaiting { raft.markDirty() }
        if !writes.holds.isEmpty { pollSoon() }
    }

    /// Handles a former owner's response to a program's fetch of records or keys. Returns false if the response belongs
    /// to no such fetch.
    func receive(_ response: ShardRecords) -> Bool {
        guard let asked = former.asked(response.token) else { return listings.receive(response) }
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
        // The last first, so that no worker is granted to a job that is about to end.
        for index in jobs.indices.reversed() { long.endRun(of: &jobs[index]) }
        long.releaseCommitted()
        let waiters = jobs.map(\.waiter)
        (jobs, jobBytes, former, writes.reservations) = ([], 0, FormerRecords(), KeyReservations())
        for waiter in waiters { raft.respondNotLeader(waiter) }
        log.abandon()
        listings.abandon()
        waits.abandon()
    }

    // MARK: Evaluating

    /// Evaluates the waiting programs. The proposal must follow with the same `wallClock`, so that no entry before the
    /// effects has a later time than the programs saw, and nothing that a reader found expired comes back.
    func evaluate(wallClock: UInt64) {
        let isStateKnown = log.knowsUnapplied && !writes.requests.hasCommands
        let end = context.shares.programs.end(from: context.now)
        var (isOutOfTime, isPostponed) = (false, false)
        var waiting: [ProgramJob] = []
        writes.reservations.beginRound()
        listings.beginRound()
        for var job in exchange(&jobs, with: []) {
            // An error of the engine can end the replica at once.
            isOutOfTime = isOutOfTime || context.now > end || raft.isFailed
            let mustWait = isOutOfTime || job.size == .short && !workers.shares.mayRun(job.flow)
            isPostponed = isPostponed || mustWait
            if mustWait || !attempt(&job, wallClock: wallClock, isStateKnown: isStateKnown) {
                waiting.append(job)
                if job.isDelayed, job.size == .short {
                    order.shortProgramWasDelayed(on: job.shards)
                    order.shortProgramWasDelayed(on: job.transaction?.otherShards ?? [])
                }
                if job.run?.hasStarted == false, job.mustBeLogged {
                    order.longProgramDidWait(for: job.shards)
                }
                writes.reservations.reserve(job.reservation)
            } else {
                long.endRun(of: &job)
            }
            if log.hasFullEntry { log.logStaged() }
        }
        log.logStaged()
        jobs = waiting
        guard !raft.isFailed else { return abandon() }
        jobBytes = waiting.reduce(0) { $0 + $1.byteCount }
        if order.endRound() { raft.markDirty() }
        if isPostponed { raft.postpone() }
        if hasWaiting || !writes.holds.isEmpty { pollSoon() }
    }

    /// Tries to run the job. Returns false if it must wait, and true if it is done, refused or its router is gone.
    private func attempt(_ job: inout ProgramJob, wallClock: UInt64, isStateKnown: Bool) -> Bool {
        guard let session = intake.sessions[job.waiter] else { return true }
        if job.code == .wait, waits.endIfCancelled(job) { return true }
        do throws(DatabaseError) {
            if job.incoming?.hasMemory == false {
                guard context.now < job.deadline else { throw Self.busy }
                beginFetch(of: &job)
                return false
            }
            if let incoming = job.incoming, !incoming.isComplete || incoming.hasFailed {
                guard !incoming.hasFailed, context.now < job.deadline else { throw Self.incomplete }
                return false
            }
            if job.run?.hasStarted == true {
                return try finishRun(&job, isStateKnown: isStateKnown)
            }
            let isHeld =
                job.usesShard(where: writes.holds.contains) && job.run?.holdsShard != true
                || job.transaction?.waits(for: writes.holds) == true
            if isHeld || job.size != .short { extendDeadline(of: &job) }
            guard context.now < job.deadline else { throw job.isDelayed ? Self.busy : Self.late }
            guard !isHeld else { return wait(&job) }
            let shards = try shards(of: job)
            guard !session.isCongested, !(job.waitsForCopy && shards.isImporting),
                !job.misses.contains(where: { former.isFetching($0, of: shards[job.missedShard]) }),
                !(job.missedKeys && listings.isFetching(shards.main)),
                !job.keyHashes.contains(where: writes.requests.isWritten)
            else { return wait(&job) }
            let isRead = job.code == .query && raft.core.canRead
            if isRead, job.size == .short {
                let attempt = try evaluateOnLoop(&job, in: shards, .applied, wallClock: wallClock)
                guard let output = attempt.output else { return false }
                if respondUnlogged(output, to: job, in: shards) { return true }
            } else if isRead, !job.needsLog, job.run?.holdsShard != true {
                if long.hasWorker(for: &job) {
                    try startRun(job, in: shards, .applied, wallClock: wallClock)
                }
                return false
            }
            guard raft.core.canPropose else {
                raft.respondNotLeader(job.waiter)
                return true
            }
            guard job.size == .short else {
                guard job.run?.holdsShard == true || !yieldsToCommand(job) else {
                    return wait(&job)
                }
                guard long.hasWorker(for: &job),
                    job.run!.holdsShard || !job.usesShard(where: order.hasDelayedPrograms)
                else { return false }
                log.logStaged()
                if long.hasQuietShard(for: job), isStateKnown {
                    try startRun(job, in: shards, .logged, wallClock: wallClock)
                }
                return false
            }
            guard isStateKnown, !log.isFull else { return false }
            let attempt = try evaluateOnLoop(&job, in: shards, .logged, wallClock: wallClock)
            let isBehind = job.transaction == nil && order.isAwaited(job.shard)
            if isBehind || yieldsToCommand(job), job.code != .wait,
                log.commits.isNeeded(for: attempt.output?.effects ?? [])
            {
                // A long program reserves no keys, so it must not wait for their writes.
                (job.size, job.isPromoted, job.keyHashes) = (.long, true, [])
                return false
            }
            return try commit(attempt, of: job, in: shards)
        } catch {
            raft.refuse(job.waiter, error)
            return true
        }
    }

    private static let late = DatabaseError(
        .unavailable, "the command waited too long for earlier writes, the disk or a moving shard")
    private static let incomplete = DatabaseError(
        .unavailable, "the router has not sent all commands of a large program")
    private static let busy = DatabaseError(
        .overloaded,
        "the command waited too long for long scripts, transactions or a moving shard; nothing was"
            + " applied")

    /// Throws if the group no longer owns one of the job's shards at the epoch that the router knew.
    private func shards(of job: ProgramJob) throws(DatabaseError) -> ProgramShards {
        try ProgramShards(
            main: raft.store.state.owned(job.shard, job.epoch),
            others: job.program.otherShards.map { (shard) throws(DatabaseError) in
                try raft.store.state.owned(shard.id, shard.epoch)
            })
    }

    private func yieldsToCommand(_ job: ProgramJob) -> Bool {
        job.usesShard { log.commits.commandTurns.isKept(on: $0, at: context.now) }
    }

    /// Releases the worker of a job that cannot start yet, if it was granted one. Always returns false, which is how
    /// `attempt` reports that a job must wait.
    private func wait(_ job: inout ProgramJob) -> Bool {
        if job.run != nil, long.hasWorker(for: &job) { long.endRun(of: &job) }
        return false
    }

    /// Marks the job as delayed, drops its key reservations, and extends its deadline up to a limit. Used for a job
    /// that needs a worker, or waits for a shard that another program holds.
    private func extendDeadline(of job: inout ProgramJob) {
        job.isDelayed = true
        // Reservations are shared with other shards, whose writes must go on.
        job.reservation = KeyReservations.Request()
        let last = job.admitted + Self.delayMax + workers.limits.cpuTime * 2
        job.deadline = min(context.now + ShardCopies.operationWait, last)
    }

    private func evaluateOnLoop(
        _ job: inout ProgramJob, in shards: ProgramShards, _ basis: ShardView.Basis,
        wallClock: UInt64
    ) throws(DatabaseError) -> ProgramAttempt {
        let thread = workers.loopThread
        let view = try ShardView(
            for: job, in: shards, basis, isForWorker: false, of: raft, writes, self,
            wallClock: wallClock,
            budget: ProgramBudget(workers.limits, share: context.limits.programSlice, on: thread))
        let began = thread.readTime()
        timer.start(at: began)
        let attempt = try view.evaluate(job.program, scripts: workers.engine)
        let ended = thread.readTime()
        workers.shares.add(ended - began, to: job.flow)
        learn(from: attempt, cpuTime: timer.stop(at: ended), of: &job, in: shards)
        return attempt
    }

    private func startRun(
        _ job: ProgramJob, in shards: ProgramShards, _ basis: ShardView.Basis, wallClock: UInt64
    ) throws(DatabaseError) {
        // No later entry may have an earlier time than the program sees, even if the wall clock goes back.
        if basis == .logged { _ = writes.clock.issue(1, wallClock: wallClock) }
        try long.start(job) { (budget) throws(DatabaseError) in
            try ShardView(
                for: job, in: shards, basis, isForWorker: true, of: raft, writes, self,
                wallClock: wallClock, budget: budget)
        }
    }

    /// Responds to a job or logs its output, once its worker has finished. Returns false if it must wait.
    private func finishRun(_ job: inout ProgramJob, isStateKnown: Bool) throws(DatabaseError)
        -> Bool
    {
        let run = job.run!
        guard let (result, cpuTime) = run.outcome else {
            job.deadline = context.now + ShardCopies.operationWait
            return false
        }
        // Another program may have locked the shard since a query took its view.
        guard run.holdsShard || !writes.holds.contains(job.shard) else { return false }
        let shards = try shards(of: job)
        if run.holdsShard {
            guard raft.core.canPropose else {
                raft.respondNotLeader(job.waiter)
                return true
            }
            guard isStateKnown, !log.isFull else { return false }
        }
        let attempt = try result.get()
        if !exchange(&run.isCounted, with: true) {
            learn(from: attempt, cpuTime: cpuTime, of: &job, in: shards)
            if let pieces = attempt.summary?.replyPieces { holdReplies(pieces, of: job) }
        }
        if let output = attempt.output, run.holdsShard {
            // It gives up its own hold, or two transactions could wait for each other.
            guard job.transaction?.waits(for: writes.holds) != true else { return wait(&job) }
            // Only a transaction on tables waits here.
            guard job.transaction == nil || context.now < job.deadline else { throw Self.late }
            writes.clock.observe(attempt.lastSequencer)
            defer { log.logStaged() }
            let isDone = try long.withoutHold(of: job) { () throws(DatabaseError) in
                try commit(attempt, of: job, in: shards)
            }
            if isDone, log.commits.isNeeded(for: output.effects) { run.dropEffects() }
            return isDone
        }
        if let output = attempt.output {
            if respondUnlogged(output, to: job, in: shards) { return true }
            job.needsLog = true
        }
        long.endRun(of: &job)
        raft.markDirty()
        return false
    }

    /// Stores the job's reply pieces in `HeldReplies` until the router has fetched them.
    private func holdReplies(_ pieces: [Bytes], of job: ProgramJob) {
        let id = job.id
        context.heldReplies.hold(pieces, as: id, for: job.flow.user, at: context.now) {
            [weak long] in
            long?.isCommitting(id) == true
        }
    }

    /// Charges an evaluation's CPU time, and prepares the job's next attempt: fetches the records and keys that it
    /// lacked, notes the pending writes to wait for, and moves it to a larger `Size` if it ran out of time or memory.
    private func learn(
        from attempt: ProgramAttempt, cpuTime time: Nanoseconds, of job: inout ProgramJob,
        in shards: ProgramShards
    ) {
        job.cpuTime = job.cpuTime + time
        job.summary = attempt.summary
        intake.costs.charge(time, to: shards.all, group: raft.store.group, for: job.waiter)
        if attempt.misses.keys.isEmpty, attempt.missingKeys == nil {
            meter.charge(time, of: attempt.output, job, in: shards.main)
        }
        job.misses = []
        if !attempt.misses.keys.isEmpty {
            job.waitsForCopy = attempt.misses.readBytes > FormerRecords.programBytesMax
            let bytes = job.readAhead.take(after: attempt.misses)
            job.missedShard = attempt.missedShard
            job.misses = former.enqueue(
                attempt.misses, of: shards[job.missedShard], readAheadBytes: bytes)
            sendFetches()
        }
        job.missedKeys = attempt.missingKeys != nil
        if let range = attempt.missingKeys { listings.fetch(range, of: shards.main) }
        guard attempt.output == nil else { return }
        if attempt.needsDrain {
            // The wait must include the staged effects.
            log.logStaged()
            for shard in job.shards { listings.drain(shard) }
        }
        job.keyHashes = attempt.hasPendingWrite ? attempt.keyHashes : []
        job.reservation.add(job.keyHashes)
        guard attempt.needsMore else { return }
        job.size = job.size == .short ? .long : .large
        raft.markDirty()
    }

    /// Responds to a query, without logging it, once a majority has confirmed the leader, and returns true. Returns
    /// false, and does nothing, if the output has effects or depends on an expiry that is not logged yet.
    private func respondUnlogged(
        _ output: ProgramRunner.Output, to job: ProgramJob, in shards: ProgramShards
    ) -> Bool {
        guard !output.hasUnloggedExpiry, output.effects.isEmpty else { return false }
        meter.count(output, of: job, in: shards)
        intake.respond(
            to: raft.confirming(job.waiter),
            withEncoded: job.summary?.result ?? output.result.encode())
        return true
    }

    /// Stages or logs the output of an evaluation, or for a `wait` job passes it to `ProgramWaits`. Returns false if
    /// the job must be retried, as when the attempt has no output.
    private func commit(_ attempt: ProgramAttempt, of job: ProgramJob, in shards: ProgramShards)
        throws(DatabaseError) -> Bool
    {
        guard let output = attempt.output else { return false }
        if let transaction = job.transaction {
            listings.willLogTransaction()
            return try log.log(
                output, of: job, keyHashes: attempt.keyHashes, in: shards, within: transaction)
        }
        if job.code == .wait {
            waits.block(job, output, in: shards.main)
        } else {
            try log.stage(output, of: job, in: shards)
        }
        return true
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
        long.releaseCommitted()
        workers.dispatch()
        if now >= nextKeepAlive { sendKeepAlives() }
        if hasWaiting { raft.markDirty() } else if !writes.holds.isEmpty { pollSoon() }
    }

    /// Tells routers to go on waiting for the long programs, and for the requests behind them.
    private func sendKeepAlives() {
        nextKeepAlive = context.now + Self.keepAliveInterval
        let delayed = jobs.lazy.filter(\.isDelayed).map(\.waiter)
        for waiter in delayed + long.committingWaiters + writes.holds.waiters {
            guard intake.sessions[waiter]?.isCongested == false else { continue }
            intake.sessions.session(of: waiter)?.keepAlive(waiter)
        }
    }
}
