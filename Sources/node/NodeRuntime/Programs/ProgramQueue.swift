// Programs on their way through a leader: evaluated at the end of a turn, and logged as their effects.

import EventLoop
import KVBase
import LeaderCommands
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

/// A program must see the state that its place in the log gives it. The effects of earlier programs are known
/// (`unapplied`). The results of ordinary writes and of shard commands are not, so a program waits until those are applied.
///
/// A router has at most one program of a connection in flight, and nothing else, so they may be evaluated in any order.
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
        /// What the last attempt ran into.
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
    @exclusivity(unchecked) private(set) var reservations = KeyReservations()
    let splitCheck = SplitCheck()

    private unowned let replica: GroupReplica
    private var jobs: [Job] = []
    private var jobBytes = 0
    private var blocked = BlockedClients<Waiter>()
    /// The encoded `result` operations that belong to the staged effects.
    private var results: [(operation: Bytes, waiter: Waiter)] = []
    private var resultBytes = 0
    /// `unapplied` was discarded, so nothing is evaluated in this term until this entry is applied.
    private var unknownThrough = LogPosition()
    private var isPolling = false

    init(_ replica: GroupReplica) { self.replica = replica }

    private var node: NodeServer { replica.node }

    var hasWaiting: Bool { !jobs.isEmpty }

    var knowsUnapplied: Bool {
        unknownThrough.term != replica.core.term
            || replica.store.state.applied.index >= unknownThrough.index
    }

    // MARK: Events

    func admit(
        _ operation: ClientOperation, _ waiter: Waiter,
        within transaction: EnclosingTransaction? = nil
    ) throws(DatabaseError) {
        guard node.formatVersion >= .programs else {
            throw DatabaseError(
                .unavailable,
                "this command requires cluster format version 6: see kvctl upgrade status")
        }
        guard jobBytes <= Self.bytesMax else { throw replica.queueIsFull() }
        var waiter = waiter
        if waiter.acks == .all { try replica.checkVoters() } else { waiter.acks = .majority }
        let job = Job(
            code: operation.code, shard: operation.shard, epoch: operation.epoch,
            number: operation.number, program: try Program(operation.value),
            transaction: transaction, waiter: waiter, seed: node.context.random.next(),
            deadline: node.now + ShardCopies.operationWait)
        guard transaction == nil || job.program.isTransaction else {
            throw DatabaseError(.invalidRequest, "protocol error: a pipeline within a transaction")
        }
        jobs.append(job)
        jobBytes += job.byteCount
        replica.markDirty()
    }

    /// `changedState`: shards may have left, so blocked clients look again.
    func didApply(changedState: Bool) {
        if changedState {
            for waiter in blocked.removeAll() {
                respond(to: restarted(waiter), with: ProgramResult())
            }
        }
        let applied = replica.store.state.applied.index
        unapplied.didApply(through: applied)
        reservations.didApply(through: applied)
        if replica.store.imports.isEmpty, !former.isEmpty { former = FormerRecords() }
        if hasWaiting { replica.markDirty() }
    }

    /// False if the response is not for a program.
    func receive(_ response: ShardRecords) -> Bool {
        guard let asked = former.asked(response.token) else { return false }
        guard replica.isSound(response, asked: asked) else {
            // Usually the replica has yet to apply the fence. The next poll asks again.
            former.fail(response.token)
            return true
        }
        former.finish(with: response)
        sendFetches()
        replica.markDirty()
        return true
    }

    /// The leadership has ended, or what was proposed was refused. Nothing that waits here has taken effect.
    func abandon() {
        let waiters =
            jobs.map(\.waiter) + results.map(\.waiter) + blocked.removeAll().map(restarted)
        (jobs, jobBytes, results, resultBytes) = ([], 0, [], 0)
        (unapplied, former, reservations) = (UnappliedEffects(), FormerRecords(), KeyReservations())
        unknownThrough = LogPosition(
            index: replica.core.lastPosition.index, term: replica.core.term)
        for waiter in waiters { replica.respondNotLeader(waiter) }
    }

    // MARK: Evaluating

    /// Must be followed by the proposal, with the same `wallClock`: then no entry before the effects has a later time
    /// than the programs saw, and nothing that a reader found expired comes back.
    func evaluate(wallClock: UInt64) {
        let isStateKnown = knowsUnapplied && !replica.requests.hasCommands
        let end = node.context.shares.programs.end(from: node.now)
        var isOutOfTime = false
        var waiting: [Job] = []
        reservations.beginRound()
        for var job in exchange(&jobs, with: []) {
            // An error of the engine can end the replica at once.
            isOutOfTime = isOutOfTime || node.now > end || replica.isFailed
            if isOutOfTime || !attempt(&job, wallClock: wallClock, isStateKnown: isStateKnown) {
                waiting.append(job)
                reservations.reserve(job.reservation)
            }
            if unapplied.stagedBytes + resultBytes >= RequestQueue.entryBytes
                || results.count >= RequestQueue.entryOperationsMax
            {
                logStaged()
            }
        }
        logStaged()
        jobs = waiting
        guard !replica.isFailed else { return abandon() }
        jobBytes = waiting.reduce(0) { $0 + $1.byteCount }
        if isOutOfTime { node.postpone(replica) }
        if hasWaiting { pollSoon() }
    }

    /// False if the job must wait.
    private func attempt(_ job: inout Job, wallClock: UInt64, isStateKnown: Bool) -> Bool {
        guard let session = node.sessions[job.waiter] else { return true }
        do throws(DatabaseError) {
            let owned = try replica.store.state.owned(job.shard, job.epoch)
            guard node.now < job.deadline else {
                throw DatabaseError(
                    .unavailable,
                    "the command waited too long for earlier writes, the disk or a moving shard"
                )
            }
            guard !session.isCongested, job.notBefore <= node.now,
                !job.misses.contains(where: { former.isFetching($0, of: owned) }),
                !job.keyHashes.contains(where: replica.requests.isWritten)
            else { return false }
            if job.code == .query, replica.core.canServeReads(at: node.now) {
                let view = ShardView(
                    owned, .applied, of: replica, wallClock: wallClock, seed: job.seed)
                guard let output = try run(&job, on: view, owned) else { return false }
                if !output.hasUnloggedExpiry, output.effects.isEmpty {
                    count(output, of: job, in: owned)
                    respond(to: job.waiter, with: output.result)
                    return true
                }
            }
            guard replica.core.canPropose else {
                replica.respondNotLeader(job.waiter)
                return true
            }
            guard isStateKnown, !isLogFull else { return false }
            let view = ShardView(owned, .logged, of: replica, wallClock: wallClock, seed: job.seed)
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
            replica.refuse(job.waiter, error)
        }
        return true
    }

    private var isLogFull: Bool {
        replica.requests.unloggedBytes >= RequestQueue.unloggedBytesMax / 2
            || !replica.requests.isEmpty
                && replica.disk.allowance.isUsedUp(
                    unstaged: replica.requests.unloggedBytes, at: node.now)
    }

    /// Nil if the job must wait for what it ran into.
    private func run(_ job: inout Job, on view: ShardView, _ owned: OwnedShard)
        throws(DatabaseError) -> ProgramRunner.Output?
    {
        let clock = node.vitals.threadClock
        let start = clock()
        let output = try ProgramRunner.run(job.program, on: view, scripts: node.scripts)
        let time = clock() - start
        job.cpuTime = job.cpuTime + time
        node.costs.charge(time, to: [owned], group: replica.group, for: job.waiter)
        job.misses = []
        if !view.misses.keys.isEmpty {
            let bytes = job.readAhead.take(after: view.misses)
            job.misses = former.enqueue(view.misses, of: owned, readAheadBytes: bytes)
            sendFetches()
        }
        guard output == nil else { return output }
        if view.isDelayed { job.notBefore = node.now + Self.pollInterval }
        job.keyHashes = view.hasPendingWrite ? view.keyHashes : []
        job.reservation.add(job.keyHashes)
        return nil
    }

    private func sendFetches() {
        let (node, group) = (node, replica.group)
        while let request = former.nextRequest(
            for: group, now: node.now, token: { node.context.random.next() })
        {
            replica.ask(request)
        }
    }

    private func pollSoon() {
        guard !isPolling else { return }
        isPolling = true
        node.loop.schedule(after: Self.pollInterval) { [weak replica] in
            guard let replica, !replica.isFailed else { return }
            replica.programs.poll()
        }
    }

    private func poll() {
        isPolling = false
        let now = node.now
        if let asked = former.expireSilent(at: now) {
            replica.copies.passOverReplica(asked: asked, now: now)
        }
        if hasWaiting { replica.markDirty() }
    }

    private func count(_ output: ProgramRunner.Output, of job: Job, in owned: OwnedShard) {
        let (result, share) = (output.result, max(1, output.result.replies.count))
        let sent = result.replies.reduce(0) { $0 + $1.count }
        for key in output.keys {
            key.withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes { routedKey in
                replica.counter.count(
                    owned, routedKey: routedKey, isWrite: job.code.isWrite,
                    bytes: job.program.commands.count / share, job.waiter)
            }
        }
        replica.counter.countResponse(bytes: sent, owned, job.waiter)
        node.costs.load.add(bytes: sent, to: owned, group: replica.group)
        // The commands share the CPU time in proportion to their durations, which are cheaper to read.
        let duration = max(1, output.runs.reduce(0) { $0 + $1.duration.count })
        for (index, run) in output.runs.enumerated() {
            let time = Nanoseconds(job.cpuTime.count.share(run.duration.count, of: duration))
            node.costs.commandCosts.add(
                CommandCosts.Call(
                    name: run.name, outcome: run.outcome, cpuTime: time, duration: run.duration))
            guard index < output.keys.count else { continue }
            output.keys[index].withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                node.costs.load.sample($0, of: owned, group: replica.group, time: time)
            }
        }
    }

    private func respond(to waiter: Waiter, with result: ProgramResult) {
        result.encode().withUnsafeBytes {
            node.responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }

    // MARK: Logging

    /// The result is logged even without effects: it may depend on unapplied ones, or on the time.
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
        writer.writeResult(result, group: replica.group, job.shard, job.epoch, number: job.number)
        resultBytes += writer.count
        results.append((writer.take(), job.waiter))
        count(output, of: job, in: owned)
    }

    /// False if the job must wait.
    private func log(
        _ output: ProgramRunner.Output, of job: Job, on view: ShardView, in owned: OwnedShard,
        within transaction: EnclosingTransaction
    ) throws(DatabaseError) -> Bool {
        // The program may have read what is staged.
        logStaged()
        guard try transaction.log(output, keyHashes: view.keyHashes, for: job.waiter, at: replica)
        else { return false }
        let entry = replica.lastQueuedEntry
        reservations.didLogTransaction(using: view.keyHashes, in: entry)
        for effect in output.effects { announce(effect, in: owned) }
        if output.effects.contains(where: { $0.value?.kind == .page }) {
            unapplied.recordPages(of: owned.shard.table, in: entry)
        }
        count(output, of: job, in: owned)
        return true
    }

    /// Tells the split check, watches and blocked clients about an effect that will be logged.
    private func announce(_ effect: ProgramEffect, in owned: OwnedShard) {
        let (table, store) = (owned.shard.table, replica.store)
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

    /// Effects and results share one entry, so a successor has both or neither.
    private func logStaged() {
        guard !results.isEmpty else { return }
        let entry = replica.requests.beginEntry(after: replica.core.lastPosition.index)
        var writer = ByteWriter()
        for record in unapplied.takeStaged(for: entry) {
            writer.removeAll()
            writer.writeEffect(
                record.value, of: record.key, group: replica.group, record.shard, record.epoch)
            writer.bytes.withUnsafeBytes { replica.requests.extendEntry($0, .noOne) }
        }
        for (operation, waiter) in exchange(&results, with: []) {
            operation.withUnsafeBytes { replica.requests.extendEntry($0, waiter) }
        }
        resultBytes = 0
    }

    // MARK: Blocking

    /// The command was only tried. If it would still find nothing, the response waits for a write.
    private func block(_ job: Job, _ output: ProgramRunner.Output, in owned: OwnedShard) {
        guard let wait = output.wait, let blocking = job.program.blocking else {
            return respond(to: job.waiter, with: ProgramResult())
        }
        let id = blocked.add(job.waiter, wait, in: owned.shard.table, since: blocking.since)
        node.loop.schedule(after: min(blocking.duration, Self.blockingMax)) { [weak replica] in
            guard let programs = replica?.programs, let waiter = programs.blocked.remove(id)
            else { return }
            var result = ProgramResult()
            result.ending = .blocked(retry: [])
            programs.respond(to: programs.restarted(waiter), with: result)
        }
    }

    /// Time spent blocked is not latency.
    private func restarted(_ waiter: Waiter) -> Waiter {
        var waiter = waiter
        waiter.received = node.now.microseconds
        return waiter
    }
}
