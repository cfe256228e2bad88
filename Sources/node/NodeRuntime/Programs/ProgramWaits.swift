import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore
import WireProtocol

/// Keeps a leader's blocking commands that found nothing, and tells their routers when to attempt them again.
///
/// A wait gets its response at once and a notice later, and lasts until its router cancels it.
final class ProgramWaits {
    private typealias ID = BlockedClients.ID

    private struct Entry {
        let waiter: Waiter
        let keyHashes: [UInt64]
    }

    private static let bytesMax = 64 << 20
    /// The bytes of waits that do not count against `NodeMemory`, so that commands can block while it is full.
    private static let unclaimedBytesMax = 1 << 20
    /// The least time for which a cancellation is remembered, since it can overtake the request that it cancels. A
    /// request may be queued for longer, but `endIfCancelled` checks queued requests many times a second.
    private static let cancellationLifetime = Nanoseconds.seconds(10)

    private static let tooMany = DatabaseError(
        .overloaded,
        "too many commands are blocked: they can use at most \(bytesMax >> 20) MiB at a leader")
    private static let lacksMemory = DatabaseError(
        .overloaded, "too many commands are blocked: the node is short of memory")

    private let raft: RaftDriver
    private let context: NodeContext
    private let intake: RequestIntake
    private var blocked = BlockedClients(bytesMax: ProgramWaits.bytesMax)
    private let claim: NodeMemory.Claim
    private var entries: [ID: Entry] = [:]
    private var cancelled: (recent: Set<ID>, older: Set<ID>) = ([], [])
    private var isWatchingTurns = false
    /// The awaited keys that will expire, with their expiry times. While there are any, a timer is pending that checks
    /// them.
    private var expiries = AwaitedExpiries()

    init(_ raft: RaftDriver, intake: RequestIntake) {
        (self.raft, context, self.intake) = (raft, raft.context, intake)
        claim = NodeMemory.Claim(on: raft.context.memory)
    }

    var isEmpty: Bool { entries.isEmpty }

    // MARK: Waiting

    /// Handles a trial run of a blocking command. If it found nothing, the command waits for a write to its keys.
    /// Otherwise its router gets a response at once.
    func block(_ job: ProgramJob, _ output: ProgramRunner.Output, in owned: OwnedShard) {
        let (program, waiter) = (job.program, job.waiter)
        guard let wait = output.wait, let blocking = program.blocking,
            let number = program.registration, intake.sessions[waiter] != nil
        else { return respond(to: waiter, .finished) }
        let keys = wait.keys.map {
            let routedKey = $0.withUnsafeBytes(owned.partitioning.routedKey)
            return HashedBytes(StorageLayout.key(raft.store.id, owned.shard.table, routedKey))
        }
        let id = ID(router: waiter.generation, number: number)
        if endIfCancelled(job) { return }
        guard blocked.hasRoom(for: id, on: keys, user: program.user) else {
            return respond(to: waiter, .failed(Self.tooMany))
        }
        let excess = blocked.byteCount + BlockedClients.byteCount(of: keys) - Self.unclaimedBytesMax
        guard entries[id] != nil || excess <= claim.byteCount || claim.resize(to: excess) else {
            return respond(to: waiter, .failed(Self.lacksMemory))
        }
        respond(to: waiter, .blocked(retry: []))
        forget(id)
        let hashes = keys.map { $0.bytes.withUnsafeBytes { stableHash($0) } }
        entries[id] = Entry(waiter: waiter, keyHashes: hashes)
        raft.store.awaitedKeys.insert(hashes)
        blocked.add(id, on: keys, role: wait.role, user: program.user, since: blocking.since)
        if expiries.isEmpty, wait.expiry != .never { checkExpiriesLater() }
        expiries.add(keys, at: wait.expiry)
    }

    /// Responds to a `wait` job and returns true if its router has cancelled it. Otherwise returns false.
    func endIfCancelled(_ job: ProgramJob) -> Bool {
        guard let number = job.program.registration else { return false }
        let id = ID(router: job.waiter.generation, number: number)
        guard cancelled.recent.contains(id) || cancelled.older.contains(id) else { return false }
        respond(to: job.waiter, .finished)
        return true
    }

    func cancel(_ number: UInt64, of session: RouterSession) {
        let id = ID(router: session.generation, number: number)
        if cancelled.recent.isEmpty, cancelled.older.isEmpty { expireCancellationsLater() }
        cancelled.recent.insert(id)
        remove([id])
    }

    func sessionDidClose(_ session: RouterSession) {
        if !isEmpty { remove(blocked.all.filter { $0.router == session.generation }) }
    }

    private func remove(_ ids: [ID]) {
        for id in ids { forget(id) }
        wake(blocked.remove(ids, now: context.now))
        claim.set(to: min(claim.byteCount, max(0, blocked.byteCount - Self.unclaimedBytesMax)))
    }

    private func forget(_ id: ID) {
        guard let entry = entries.removeValue(forKey: id) else { return }
        raft.store.awaitedKeys.remove(entry.keyHashes)
    }

    private func expireCancellationsLater() {
        context.loop.schedule(after: Self.cancellationLifetime) { [weak self] in
            guard let self else { return }
            cancelled = (recent: [], older: cancelled.recent)
            if !cancelled.older.isEmpty { expireCancellationsLater() }
        }
    }

    // MARK: Waking

    /// Wakes the commands that are blocked on the storage key `key`, which a program's effect is about to change.
    /// `isFinal` is false if the effect may still be aborted when it is applied.
    func wake(for effect: ProgramEffect, at key: UnsafeRawBufferPointer, isFinal: Bool) {
        guard raft.store.awaitedKeys.contains(stableHash(key)) else { return }
        didWrite(HashedBytes(Bytes(key)), leaving: effect.value?.kind, isFinal: isFinal)
    }

    /// Wakes the commands that are blocked on keys which an applied batch has written. Call it after each batch. With
    /// `changedState`, shards may have left or been flushed, so all waits end and their routers retry.
    func didApply(changedState: Bool) {
        for (key, kind) in raft.store.awaitedKeys.takeWrites() {
            didWrite(key, leaving: kind, isFinal: false)
        }
        if changedState { abandon() }
    }

    private func didWrite(_ key: HashedBytes, leaving kind: ValueKind?, isFinal: Bool) {
        wake(blocked.didWrite(key, leaving: kind, isFinal: isFinal, now: context.now))
    }

    private func checkExpiriesLater() {
        context.loop.schedule(after: AwaitedExpiries.checkInterval) { [weak self] in
            guard let self else { return }
            let awaited = raft.store.awaitedKeys
            let due = expiries.takeDue(at: Timestamp(milliseconds: context.versionTime / 1_000_000))
            {
                awaited.contains($0.bytes.withUnsafeBytes { stableHash($0) })
            }
            if !expiries.isEmpty { checkExpiriesLater() }
            for key in due {
                didWrite(key, leaving: nil, isFinal: false)
            }
        }
    }

    /// Ends all waits, and tells their routers to retry.
    func abandon() {
        guard !isEmpty else { return }
        for id in blocked.all {
            notify(id, .lapsed)
            forget(id)
        }
        blocked = BlockedClients(bytesMax: Self.bytesMax)
        claim.set(to: 0)
    }

    private func wake(_ ids: [ID]) {
        for id in ids { notify(id, .written) }
        guard !isWatchingTurns, let end = blocked.nextTurnEnd else { return }
        isWatchingTurns = true
        // Turns that begin in quick succession share a timer.
        let delay = max(end, context.now + .milliseconds(50)) - context.now
        context.loop.schedule(after: delay) { [weak self] in
            guard let self else { return }
            isWatchingTurns = false
            wake(blocked.passOverStalled(now: context.now))
        }
    }

    // MARK: Telling routers

    /// Sends a notice about a wait to its router. It is sent in order with the responses, so that it cannot
    /// overtake the response to the registration.
    private func notify(_ id: ID, _ cause: WaitNotice.Cause) {
        intake.sessions.session(of: entries[id]!.waiter)?.respond(as: .waitNotices) {
            WaitNotice(number: id.number, cause: cause).encode(into: &$0)
        }
    }

    private func respond(to waiter: Waiter, _ ending: ProgramResult.Ending) {
        var result = ProgramResult()
        result.ending = ending
        intake.respond(to: waiter, with: result)
    }
}

extension RequestIntake {
    /// Sends the result of a program that is not logged.
    func respond(to waiter: Waiter, with result: ProgramResult) {
        respond(to: waiter, withEncoded: result.encode())
    }

    func respond(to waiter: Waiter, withEncoded result: Bytes) {
        result.withUnsafeBytes {
            responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }
}
