import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// Evaluates a leader's programs at the end of a turn, and logs their effects. A program must see the state at its
/// place in the log. The effects of earlier programs are known (`unapplied`), but the results of ordinary writes and
/// shard commands are not, so it waits until those are applied.
///
/// A client with a program in flight has no other request, so programs may be evaluated in any order.
final class ProgramQueue {
    private struct Job {
        let code: OperationCode
        let shard: ShardID
        let epoch: Epoch
        let number: RequestNumber?
        let program: Program
        let transaction: EnclosingTransaction?
        let waiter: Waiter
        let seed: UInt64
        let deadline: Instant
        var reservation = KeyReservations.Request()
        /// The hashes of the keys with pending writes that blocked the last attempt.
        var keyHashes: [UInt64] = []
        var misses: [Bytes] = []
        var readAhead = PageReadAheadBudget()
        var notBefore = Instant.origin
        /// The CPU time of all attempts.
        var cpuTime = Nanoseconds.zero

        var byteCount: Int { program.commands.count + (transaction?.byteCount ?? 0) + 256 }
    }

    private static let bytesMax = 64 << 20
    private static let pollInterval = Nanoseconds.milliseconds(10)
    private static let blockingMax = Nanoseconds.seconds(1)

    @exclusivity(unchecked) private(set) var unapplied = UnappliedEffects()
    @exclusivity(unchecked) private(set) var former = FormerRecords()
    private let splitCheck = SplitCheck()

    private let raft: RaftDriver
    private let context: NodeContext
    private let writes: WritePipeline
    private let importer: ShardImporter
    private let intake: RequestIntake
    private let scripts: SharedLuaEngine
    private var jobs: [Job] = []
    private var jobBytes = 0
    private var blocked = BlockedClients<Waiter>()
    /// The encoded `result` operations that belong to the staged effects.
    private var results: [(operation: Bytes, waiter: Waiter)] = []
    private var resultBytes = 0
    /// The last entry whose effects were discarded from `unapplied`. No program is logged in this term until it is
    /// applied.
    private var unknownThrough = LogPosition()
    private var isPolling = false

    init(
        _ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter, intake: RequestIntake,
        scripts: SharedLuaEngine
    ) {
        (self.raft, context, self.writes) = (raft, raft.context, writes)
        (self.importer, self.intake, self.scripts) = (importer, intake, scripts)
    }

    var hasWaiting: Bool { !jobs.isEmpty }

    private var knowsUnapplied: Bool {
        unknownThrough.term != raft.core.term
            || raft.store.state.applied.index >= unknownThrough.index
    }

    /// Throws if the shard must not be split, because it has pages of collections or may get some.
    func checkSplit(of shard: ShardID) throws(DatabaseError) {
        try splitCheck.check(shard, of: raft, unapplied: knowsUnapplied ? unapplied : nil)
    }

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
        let job = Job(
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
        if changedState {
            for waiter in blocked.removeAll() {
                respond(to: restarted(waiter), with: ProgramResult())
            }
        }
        let applied = raft.store.state.applied.index
        unapplied.didApply(through: applied)
        writes.reservations.didApply(through: applied)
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
        let waiters =
            jobs.map(\.waiter) + results.map(\.waiter) + blocked.removeAll().map(restarted)
        (jobs, jobBytes, results, resultBytes) = ([], 0, [], 0)
        (unapplied, former, writes.reservations) = (
            UnappliedEffects(), FormerRecords(), KeyReservations()
        )
        unknownThrough = LogPosition(
            index: raft.core.lastPosition.index, term: raft.core.term)
        for waiter in waiters { raft.respondNotLeader(waiter) }
    }

    // MARK: Evaluating

    /// Evaluates the waiting programs. The proposal must follow with the same `wallClock`, so that no entry before the
    /// effects has a later time than the programs saw, and nothing that a reader found expired comes back.
    func evaluate(wallClock: UInt64) {
        let isStateKnown = knowsUnapplied && !writes.requests.hasCommands
        let end = context.shares.programs.end(from: context.now)
        var isOutOfTime = false
        var waiting: [Job] = []
        writes.reservations.beginRound()
        for var job in exchange(&jobs, with: []) {
            // An error of the engine can end the replica at once.
            isOutOfTime = isOutOfTime || context.now > end || raft.isFailed
            if isOutOfTime || !attempt(&job, wallClock: wallClock, isStateKnown: isStateKnown) {
                waiting.append(job)
                writes.reservations.reserve(job.reservation)
            }
            if unapplied.stagedBytes + resultBytes >= RequestQueue.entryBytes
                || results.count >= RequestQueue.entryOperationsMax
            {
                logStaged()
            }
        }
        logStaged()
        jobs = waiting
        guard !raft.isFailed else { return abandon() }
        jobBytes = waiting.reduce(0) { $0 + $1.byteCount }
        if isOutOfTime { raft.postpone() }
        if hasWaiting { pollSoon() }
    }

    /// Tries to run the job. Returns false if it must wait, and true if it is done, refused or its router is gone.
    private func attempt(_ job: inout Job, wallClock: UInt64, isStateKnown: Bool) -> Bool {
        guard let session = intake.sessions[job.waiter] else { return true }
        do throws(DatabaseError) {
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
                    count(output, of: job, in: owned)
                    respond(to: job.waiter, with: output.result)
                    return true
                }
            }
            guard raft.core.canPropose else {
                raft.respondNotLeader(job.waiter)
                return true
            }
            guard isStateKnown, !isLogFull else { return false }
            let view = ShardView(
                owned, .logged, of: raft, writes, self, wallClock: wallClock, seed: job.seed)
            guard let output = try run(&job, on: view, owned) else { return false }
            if let transaction = job.transaction {
                return try log(output, of: job, on: view, in: owned, within: transaction)
            }
            if job.code == .wait {
                block(job, output, in: owned)
            } else {
                try stage(output, of: job, in: owned)
            }
        } catch {
            raft.refuse(job.waiter, error)
        }
        return true
    }

    private var isLogFull: Bool {
        writes.requests.unloggedBytes >= RequestQueue.unloggedBytesMax / 2
            || !writes.requests.isEmpty
                && raft.disk.allowance.isUsedUp(
                    unstaged: writes.requests.unloggedBytes, at: context.now)
    }

    /// Evaluates the program once. Returns nil if it must wait for a pending write, a former owner's record or the
    /// disk.
    private func run(_ job: inout Job, on view: ShardView, _ owned: OwnedShard)
        throws(DatabaseError) -> ProgramRunner.Output?
    {
        let clock = intake.vitals.threadClock
        let start = clock()
        let output = try ProgramRunner.run(job.program, on: view, scripts: scripts.engine)
        let time = clock() - start
        job.cpuTime = job.cpuTime + time
        intake.costs.charge(time, to: [owned], group: raft.store.group, for: job.waiter)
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

    private func count(_ output: ProgramRunner.Output, of job: Job, in owned: OwnedShard) {
        let (result, share) = (output.result, max(1, output.result.replies.count))
        let sent = result.replies.reduce(0) { $0 + $1.count }
        for key in output.keys {
            key.withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes { routedKey in
                writes.counter.count(
                    owned, routedKey: routedKey, isWrite: job.code.isWrite,
                    bytes: job.program.commands.count / share, job.waiter)
            }
        }
        writes.counter.countResponse(bytes: sent, owned, job.waiter)
        intake.costs.load.add(bytes: sent, to: owned, group: raft.store.group)
        // The commands share the CPU time in proportion to their durations, which are cheaper to read.
        let duration = max(1, output.runs.reduce(0) { $0 + $1.duration.count })
        for (index, run) in output.runs.enumerated() {
            let time = Nanoseconds(job.cpuTime.count.share(run.duration.count, of: duration))
            intake.costs.commandCosts.add(
                CommandCosts.Call(
                    name: run.name, outcome: run.outcome, cpuTime: time, duration: run.duration))
            guard index < output.keys.count else { continue }
            output.keys[index].withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                intake.costs.load.sample($0, of: owned, group: raft.store.group, time: time)
            }
        }
    }

    private func respond(to waiter: Waiter, with result: ProgramResult) {
        result.encode().withUnsafeBytes {
            intake.responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }

    // MARK: Logging

    /// Stages the effects and the result for the log. Even a result without effects may depend on unapplied ones, or
    /// the time.
    private func stage(_ output: ProgramRunner.Output, of job: Job, in owned: OwnedShard)
        throws(DatabaseError)
    {
        guard job.code.isWrite || output.effects.isEmpty else {
            throw DatabaseError(.invalidRequest, "protocol error: a query must not write")
        }
        let result = output.result.encode()
        // No replica could apply it.
        guard result.count <= Limits.programBytesMax + (512 << 10) else {
            throw DatabaseError(.tooLarge, "the replies are too large; nothing was applied")
        }
        for effect in output.effects {
            unapplied.stage(effect, of: owned.shard.table, in: job.shard, job.epoch)
            announce(effect, in: owned)
        }
        var writer = ByteWriter()
        writer.writeResult(
            result, group: raft.store.group, job.shard, job.epoch, number: job.number)
        resultBytes += writer.count
        results.append((writer.take(), job.waiter))
        count(output, of: job, in: owned)
    }

    /// Logs the transaction that encloses the program, with the program's output. Returns false if the job must wait.
    private func log(
        _ output: ProgramRunner.Output, of job: Job, on view: ShardView, in owned: OwnedShard,
        within transaction: EnclosingTransaction
    ) throws(DatabaseError) -> Bool {
        // The program may have read what is staged.
        logStaged()
        guard
            try transaction.log(
                output, keyHashes: view.keyHashes, for: job.waiter, to: writes, at: context.now)
        else { return false }
        let entry = writes.lastQueuedEntry
        writes.reservations.didLogTransaction(using: view.keyHashes, in: entry)
        for effect in output.effects { announce(effect, in: owned) }
        if output.effects.contains(where: { $0.value?.kind == .page }) {
            unapplied.recordPages(of: owned.shard.table, in: entry)
        }
        count(output, of: job, in: owned)
        return true
    }

    /// Tells the split check, watches and blocked clients about an effect that will be logged.
    private func announce(_ effect: ProgramEffect, in owned: OwnedShard) {
        let (table, store) = (owned.shard.table, raft.store)
        if effect.value?.kind == .page { splitCheck.didStagePage(in: owned.shard.id) }
        guard !blocked.isEmpty || !store.absenceWatches.isEmpty,
            !effect.key.bytes.withUnsafeBytes(ReservedKey.isReserved)
        else { return }
        effect.key.bytes.withUnsafeBytes {
            store.key.set(store.id, table, owned.partitioning, key: $0)
        }
        store.absenceWatches.didCreate(stableHash(store.key.bytes))
        guard let kind = effect.value?.kind else { return }
        for waiter in blocked.wake(.init(table, effect.key), holding: kind) {
            respond(to: restarted(waiter), with: ProgramResult())
        }
    }

    /// Queues the staged effects and results as one log entry, so that a later leader has both or neither.
    private func logStaged() {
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

    // MARK: Blocking

    /// Handles a trial run of a blocking command. If it found nothing, the response waits for a write or a timeout.
    private func block(_ job: Job, _ output: ProgramRunner.Output, in owned: OwnedShard) {
        guard let wait = output.wait, let blocking = job.program.blocking else {
            return respond(to: job.waiter, with: ProgramResult())
        }
        let id = blocked.add(job.waiter, wait, in: owned.shard.table, since: blocking.since)
        context.loop.schedule(after: min(blocking.duration, Self.blockingMax)) { [weak self] in
            guard let self, let waiter = blocked.remove(id) else { return }
            var result = ProgramResult()
            result.ending = .blocked(retry: [])
            respond(to: restarted(waiter), with: result)
        }
    }

    /// The waiter with its arrival time reset to now, so that the time spent blocked does not count as latency.
    private func restarted(_ waiter: Waiter) -> Waiter {
        var waiter = waiter
        waiter.received = context.now.microseconds
        return waiter
    }
}
